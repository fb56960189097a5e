import { isDeepStrictEqual } from "node:util";
import {
  DeleteParameterCommand,
  GetParameterCommand,
  PutParameterCommand,
  type PutParameterCommandInput,
  paginateDescribeParameters,
  type SSMClient,
} from "@aws-sdk/client-ssm";
import * as z from "zod";
import { replaceParameter } from "../../../core/clients/aws/parameter-store.ts";
import { toPortError, withoutValue } from "../../../core/clients/aws/sdk.ts";
import { VARIABLE_PATH } from "../../../core/clients/nomad/index.ts";
import type { NomadVariable } from "../../../core/contracts/config/rotation.ts";
import { InstanceId, type NodeId } from "../../../core/contracts/ids.ts";
import { INSTANCE_TAG_KEY, instanceArn } from "../../../core/contracts/stored/introduction.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { Mirror, RotationPorts, Value } from "../ports.ts";
import { writeValue } from "./secrets.ts";
import type { AclSession } from "./sessions.ts";

/** The copies of a secret that a rotation's settings name. */
export function createMirrorsOf(to: {
  readonly parameters: ReturnType<typeof createMirrors>;
  /** Undefined when no rotation names a variable. */
  readonly variables: VariableMirrors | undefined;
}): RotationPorts["mirrorsOf"] {
  const { parameters, variables } = to;
  return ({ name, parameter, nomadVariable }) => {
    if (nomadVariable && !variables) throw new Error(`${name}: nomadVariable: there is no Nomad`);
    const mirrors: Mirror[] = [];
    if (parameter) {
      const put = (value: Value) => parameters.put(parameter, value);
      mirrors.push({ name: `parameter ${parameter}`, put });
    }
    if (nomadVariable && variables) {
      const { path, namespace } = nomadVariable;
      const put = (value: Value) => variables.put(nomadVariable, value);
      mirrors.push({ name: `Nomad's variable ${path} in namespace ${namespace}`, put });
    }
    return mirrors;
  };
}

const SYSTEM = "ssm";
/** The standard tier, which costs nothing, takes no longer values. */
const STANDARD_CHARACTERS = 4_096;

/**
 * Copies of secrets in Parameter Store, as SecureStrings with the text of the secret. A parameter that exists
 * keeps its key, its tags and its tier. Methods throw a `PortError` of system `ssm`.
 * @param newUnder the id or alias of the key of those that are made. @default the account's for Systems Manager
 */
export function createMirrors(
  client: SSMClient,
  { newUnder }: { readonly newUnder?: string } = {},
) {
  /** @returns undefined when there is none. */
  async function read(Name: string): Promise<string | undefined> {
    const command = new GetParameterCommand({ Name, WithDecryption: true });
    const answer = await client.send(command).catch((cause: unknown) => {
      if (cause instanceof Error && cause.name === "ParameterNotFound") return undefined;
      throw namingParameter(Name, toPortError(SYSTEM, "ssm:GetParameter", cause));
    });
    const { Parameter } = answer ?? {};
    if (!Parameter || Parameter.Type === "SecureString") return Parameter?.Value;
    // AWS lets nobody change that.
    const text = `parameter ${Name} is no SecureString: delete it, and it is made one`;
    throw new PortError(SYSTEM, "invalid", text);
  }

  /** The key and tier of a parameter: an overwritten one would lose them. */
  async function settingsOf(
    name: string,
  ): Promise<Pick<PutParameterCommandInput, "KeyId" | "Tier">> {
    const ParameterFilters = [{ Key: "Name", Option: "Equals", Values: [name] }];
    try {
      // Pages of what is filtered can be empty, and others follow.
      for await (const page of paginateDescribeParameters({ client }, { ParameterFilters })) {
        const [found] = page.Parameters ?? [];
        if (!found) continue;
        const { KeyId, Tier } = found;
        return { ...(KeyId && { KeyId }), ...(Tier === "Advanced" && { Tier }) };
      }
    } catch (cause) {
      throw namingParameter(name, toPortError(SYSTEM, "ssm:DescribeParameters", cause));
    }
    const text = `parameter ${name} can't be found to be described, and was there just now`;
    throw new PortError(SYSTEM, "unavailable", text);
  }

  return {
    /** Has a SecureString hold a value; one that holds it already is not written. */
    async put(parameter: string, value: Value): Promise<void> {
      const text = writeValue(value);
      const before = await read(parameter);
      if (before === text) return;
      const settings =
        before === undefined ? newUnder && { KeyId: newUnder } : await settingsOf(parameter);
      const command = new PutParameterCommand({
        Name: parameter,
        Value: text,
        Type: "SecureString",
        Overwrite: true,
        ...settings,
        ...(text.length > STANDARD_CHARACTERS && { Tier: "Advanced" }),
      });
      await client.send(command).catch((cause: unknown) => {
        throw namingParameter(parameter, withoutValue(SYSTEM, "ssm:PutParameter", cause));
      });
    },
  };
}

export type MachineParameters = ReturnType<typeof createMachineParameters>;

interface MachineParametersOptions {
  /** The account and region whose instances they are for. */
  readonly account: string;
  readonly region: string;
  /** The id or alias of their key. @default the account's for Systems Manager */
  readonly kmsKeyId?: string;
}

/**
 * SecureStrings that one machine alone may read: they are tagged with the ARN of their instance, and its role may read
 * parameters with that tag. Methods throw a `PortError` of system `ssm`.
 */
export function createMachineParameters(
  client: SSMClient,
  { kmsKeyId, ...of }: MachineParametersOptions,
) {
  return {
    /** Puts it under `<path>/<instance id>`, in place of what is there. */
    async put(path: string, id: NodeId, text: string): Promise<void> {
      const Name = `${path}/${id}`;
      await replaceParameter(client, {
        Name,
        Value: text,
        Type: "SecureString",
        // The account's default may be the advanced tier, whose data keys need another permission.
        Tier: "Standard",
        ...(kmsKeyId && { KeyId: kmsKeyId }),
        Tags: [{ Key: INSTANCE_TAG_KEY, Value: instanceArn(of, InstanceId.parse(id)) }],
      }).catch((cause: unknown) => {
        throw cause instanceof PortError ? namingParameter(Name, cause) : cause;
      });
    },
    /** Deletes it. One that is gone already is no error. */
    async remove(path: string, id: NodeId): Promise<void> {
      const Name = `${path}/${id}`;
      const command = new DeleteParameterCommand({ Name });
      await client.send(command).catch((cause: unknown) => {
        if (cause instanceof Error && cause.name === "ParameterNotFound") return;
        throw namingParameter(Name, toPortError(SYSTEM, "ssm:DeleteParameter", cause));
      });
    },
  };
}

/** The same error, whose text begins with the parameter that it is about. */
function namingParameter(name: string, error: PortError): PortError {
  const { system, kind, message, cause } = error;
  return new PortError(system, kind, `parameter ${name}: ${message}`, { cause });
}

/** Somebody else has written the variable since it was read. */
const CONFLICT = 409;

const Variable = z.object({ ModifyIndex: z.number(), Items: z.record(z.string(), z.string()) });

export type VariableMirrors = ReturnType<typeof createVariableMirrors>;

/**
 * Copies of secrets as variables, which only those who may read them, such as jobs of that path, can. Methods throw a
 * `PortError` of system `nomad`.
 */
export function createVariableMirrors({ http }: Pick<AclSession, "http">) {
  return {
    /** Has a variable hold a value's fields and nothing else; one that does so already is not written. */
    async put({ path: place, namespace }: NomadVariable, value: Value): Promise<void> {
      const path = VARIABLE_PATH + place;
      const found = await http.read({ method: "GET", path, query: { namespace } }, Variable);
      if (isDeepStrictEqual(found?.value.Items, { ...value })) return;
      // 0: there must be none yet.
      const cas = `${found?.value.ModifyIndex ?? 0}`;
      const secrets = Object.values(value);
      const body = { Items: value };
      const answer = await http.send({
        method: "PUT",
        path,
        query: { namespace, cas },
        body,
        secrets,
      });
      if (answer?.status !== CONFLICT) return;
      const text = `PUT ${path}: somebody else has written it since it was read`;
      throw new PortError("nomad", "unavailable", text);
    },
  };
}
