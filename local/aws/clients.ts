import type { OpenClient } from "../../core/clients/aws/sdk.ts";
import { autoScalingApi } from "./auto-scaling/api.ts";
import { cloudMapApi } from "./cloud-map.ts";
import { AwsError } from "./context.ts";
import { ec2Api } from "./ec2/api.ts";
import { eventBridgeApi } from "./event-bridge.ts";
import { kmsApi } from "./kms.ts";
import type { AwsModel } from "./model.ts";
import { type ApiName, type Callable, callables } from "./operations.ts";
import { ssmApi } from "./run-command.ts";
import { s3Api } from "./s3.ts";
import { secretsManagerApi } from "./secrets-manager.ts";
import { snsApi } from "./sns.ts";
import { sqsApi } from "./sqs.ts";

/** Everything the model can be asked, by the names of AWS's operations. */
export function operationsOf(model: AwsModel): ReadonlyMap<string, Callable> {
  const apis = [
    autoScalingApi,
    cloudMapApi,
    ec2Api,
    eventBridgeApi,
    kmsApi,
    s3Api,
    secretsManagerApi,
    snsApi,
    sqsApi,
    ssmApi,
  ];
  return callables(
    model,
    apis.map((api) => api(model)),
  );
}

/**
 * Makes clients of the SDK that hand their commands to the model as they are: without sockets, without text, and
 * without second tries, which would wait in real time.
 * @param onCall hears of each operation that is called.
 */
export function inProcessClients(
  model: AwsModel,
  onCall: (api: ApiName, operation: string) => void = () => {},
): OpenClient {
  const known = new Map<AwsModel, ReadonlyMap<string, Callable>>();
  function find(name: string): Callable | undefined {
    const state = /^(Describe|Get)/.test(name) ? model.asRead() : model;
    return known.getOrInsertComputed(state, operationsOf).get(name);
  }
  async function send(command: { readonly input: unknown }): Promise<unknown> {
    const name = command.constructor.name.replace(/Command$/, "");
    try {
      const operation = find(name);
      if (!operation) throw new AwsError("InvalidAction", `The model has no action ${name}.`);
      onCall(operation.api, name);
      return (await operation.call(command.input)) ?? {};
    } catch (error) {
      throw error instanceof AwsError ? asSdkError(error) : error;
    }
  }
  const config = { credentials: async () => ({ accessKeyId: "model", secretAccessKey: "model" }) };
  // Paginators insist on the class of a client. Its constructor reads the machine's configuration.
  return (Client) => Object.assign(Object.create(Client.prototype), { send, config });
}

/** The error as the SDK raises it. */
export function asSdkError({ code, message, status }: AwsError): Error {
  return Object.assign(new Error(message), {
    name: code,
    $fault: status < 500 ? "client" : "server",
    $metadata: { httpStatusCode: status },
  });
}
