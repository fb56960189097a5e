import {
  GetParametersByPathCommand,
  GetParametersCommand,
  PutParameterCommand,
  paginateGetParameterHistory,
  type SSMClient,
} from "@aws-sdk/client-ssm";
import { parseCertificate } from "../../../core/clients/aws/ca.ts";
import {
  deleteParameters,
  findParameter,
  replaceParameter,
} from "../../../core/clients/aws/parameter-store.ts";
import { isNamed, sdkCall } from "../../../core/clients/aws/sdk.ts";
import { type BatchScheduler, inBatches } from "../../../core/clients/cache.ts";
import { tryParseJson } from "../../../core/clients/stored-token.ts";
import { asPortError } from "../../../core/cluster/failed-calls.ts";
import { introductionsPath } from "../../../core/contracts/config/cluster.ts";
import type { Config } from "../../../core/contracts/config/index.ts";
import { InstanceId } from "../../../core/contracts/ids.ts";
import {
  CertificateRequest,
  CheckMemory,
  certificatePaths,
  IssuedCertificate,
} from "../../../core/contracts/stored/certificates.ts";
import { INSTANCE_TAG_KEY, instanceArn } from "../../../core/contracts/stored/introduction.ts";
import type { CertificateParameters, Request, RequestPage } from "../ports.ts";

const MAX_NAMES_PER_CALL = 10;

/** Requests and certificates in Parameter Store. Neither holds a secret. */
export function createCertificateParameters(
  client: SSMClient,
  config: Config,
  batchScheduler: BatchScheduler,
): CertificateParameters {
  const { requests, issued, memory } = certificatePaths(introductionsPath(config.name));

  /** A machine can write anything to its parameter. An unparsable value counts as an empty request. */
  function parse(name = "", text?: string): Request | undefined {
    const id = InstanceId.safeParse(name.slice(requests.length + 1)).data;
    if (!id || text === undefined) return undefined;
    return { ...CertificateRequest.safeParse(tryParseJson(text)).data, id };
  }

  async function readAll(names: readonly string[]): Promise<(string | undefined | Error)[]> {
    try {
      const { Parameters = [] } = await sdkCall("ssm", "ssm:GetParameters", () =>
        client.send(new GetParametersCommand({ Names: [...new Set(names)] })),
      );
      return names.map((name) => Parameters.find(({ Name }) => Name === name)?.Value);
    } catch (error) {
      // One denied name fails the whole call.
      if (asPortError(error).kind !== "denied") throw error;
      return Promise.all(names.map((name) => findParameter(client, name).catch(asPortError)));
    }
  }
  const read = inBatches(MAX_NAMES_PER_CALL, readAll, batchScheduler);

  async function list(limit: number, from?: string): Promise<RequestPage> {
    const found: Request[] = [];
    let cursor = from;
    // A page can be short or empty, so the limit is on the calls.
    for (let calls = 0; calls < limit / MAX_NAMES_PER_CALL; calls++) {
      const command = new GetParametersByPathCommand({ Path: requests, NextToken: cursor });
      const { Parameters = [], NextToken } = await client.send(command);
      found.push(...Parameters.flatMap(({ Name, Value }) => parse(Name, Value) ?? []));
      cursor = NextToken;
      if (!cursor) break;
    }
    return { requests: found, cursor };
  }

  return {
    requests: (limit, cursor) =>
      sdkCall("ssm", "ssm:GetParametersByPath", () =>
        list(limit, cursor).catch((error: unknown) => {
          const isRefused =
            isNamed(error, "InvalidNextToken") || isNamed(error, "ValidationException");
          if (cursor && isRefused) return list(limit);
          throw error;
        }),
      ),
    requestOf: async (id) => parse(`${requests}/${id}`, await read(`${requests}/${id}`)),
    memory: async () =>
      CheckMemory.safeParse(tryParseJson((await findParameter(client, memory)) ?? "")).data ?? {},
    async remember(next) {
      const parameter = { Name: memory, Value: JSON.stringify(next), Overwrite: true };
      await sdkCall("ssm", "ssm:PutParameter", () =>
        client.send(new PutParameterCommand({ ...parameter, Type: "String" })),
      );
    },
    async request(name) {
      if (!name.startsWith(`${requests}/`)) return undefined;
      const text = await findParameter(client, name);
      return parse(name, text);
    },
    writerOf: ({ id, publicKey }) =>
      sdkCall("ssm", "ssm:GetParameterHistory", async () => {
        const Name = `${requests}/${id}`;
        const pages = paginateGetParameterHistory({ client, pageSize: 50 }, { Name });
        return (await Array.fromAsync(pages))
          .flatMap(({ Parameters = [] }) => Parameters)
          .filter(({ Value }) => parse(Name, Value)?.publicKey === publicKey)
          .sort((a, b) => (b.Version ?? 0) - (a.Version ?? 0))[0]?.LastModifiedUser;
      }),
    async certificate(id) {
      const text = (await read(`${issued}/${id}`)) ?? "";
      const { data } = IssuedCertificate.safeParse(tryParseJson(text));
      return data && parseCertificate(data.certificate);
    },
    deliver: (id, certificate) =>
      replaceParameter(client, {
        Name: `${issued}/${id}`,
        Value: JSON.stringify(certificate),
        Type: "String",
        Tags: [{ Key: INSTANCE_TAG_KEY, Value: instanceArn(config, id) }],
      }),
    async remove(id) {
      await deleteParameters(client, [`${issued}/${id}`, `${requests}/${id}`]);
    },
  };
}
