import { isDeepStrictEqual } from "node:util";
import {
  DeleteParameterCommand,
  GetParameterCommand,
  type Parameter,
  PutParameterCommand,
  type PutParameterCommandInput,
  paginateDescribeParameters,
  type SSMClient,
} from "@aws-sdk/client-ssm";
import * as z from "zod";
import { replaceParameter } from "../../../core/clients/aws/parameter-store.ts";
import { toPortError, toRedactedPortError } from "../../../core/clients/aws/sdk.ts";
import { VARIABLE_PATH } from "../../../core/clients/nomad/index.ts";
import type { NomadVariable } from "../../../core/contracts/config/rotation.ts";
import { InstanceId, type NodeId } from "../../../core/contracts/ids.ts";
import { INSTANCE_TAG_KEY, instanceArn } from "../../../core/contracts/stored/introduction.ts";
import { isRefusal, PortError } from "../../../core/engine/ports/index.ts";
import { type Mirror, PlainText, type RotationPorts, type TextForm, type Value } from "../ports.ts";
import { parseValue } from "./secrets.ts";
import type { AclSession } from "./sessions.ts";

/** The copies of a secret that a rotation's settings name. */
export function createMirrorsOf(to: {
  readonly parameters: ReturnType<typeof createMirrors>;
  /** Undefined when no rotation names a variable. */
  readonly variables: VariableMirrors | undefined;
}): RotationPorts["mirrorsOf"] {
  const { parameters, variables } = to;
  return ({ name, parameter, nomadVariable }) => {
    if (nomadVariable && !variables)
      throw new Error(`${name}: nomadVariable: needs Nomad, which is not configured`);
    const mirrors: Mirror[] = [];
    if (parameter) {
      mirrors.push({
        name: `parameter ${parameter}`,
        put: (value, form) => parameters.put(parameter, value, form),
        check: () => parameters.read(parameter),
      });
    }
    if (nomadVariable && variables) {
      const { path, namespace } = nomadVariable;
      mirrors.push({
        name: `Nomad's variable ${path} in namespace ${namespace}`,
        put: (value) => variables.put(nomadVariable, value),
        check: () => variables.read(nomadVariable),
      });
    }
    return mirrors;
  };
}

const SYSTEM = "ssm";
/** The size limit of Parameter Store's free standard tier. */
const STANDARD_CHARACTERS = 4_096;

/**
 * Mirrors secrets to Parameter Store as SecureStrings. An existing parameter keeps its KMS key, tags and tier. Methods throw a
 * `PortError` of system `ssm`.
 * @param newUnder the id or alias of the KMS key for new parameters. @default the account's key for Systems Manager
 */
export function createMirrors(
  client: SSMClient,
  { newUnder }: { readonly newUnder?: string } = {},
) {
  /** @returns undefined when the parameter does not exist. */
  async function read(Name: string): Promise<Parameter | undefined> {
    const command = new GetParameterCommand({ Name, WithDecryption: true });
    const answer = await client.send(command).catch((cause: unknown) => {
      if (cause instanceof Error && cause.name === "ParameterNotFound") return undefined;
      throw withParameterName(Name, toPortError(SYSTEM, "ssm:GetParameter", cause));
    });
    const { Parameter } = answer ?? {};
    if (!Parameter || Parameter.Type === "SecureString") return Parameter;
    // AWS does not allow changing a parameter's type.
    const text = `parameter ${Name} is not a SecureString: delete it, so that Drover can recreate it`;
    throw new PortError(SYSTEM, "invalid", text);
  }

  /** The KMS key and tier of a parameter. An overwrite resets both unless they are passed again. */
  async function settingsOf(
    name: string,
  ): Promise<Pick<PutParameterCommandInput, "KeyId" | "Tier">> {
    const ParameterFilters = [{ Key: "Name", Option: "Equals", Values: [name] }];
    try {
      // A filtered page can be empty although more pages follow.
      for await (const page of paginateDescribeParameters({ client }, { ParameterFilters })) {
        const [found] = page.Parameters ?? [];
        if (!found) continue;
        const { KeyId, Tier } = found;
        return { ...(KeyId && { KeyId }), ...(Tier === "Advanced" && { Tier }) };
      }
    } catch (cause) {
      throw withParameterName(name, toPortError(SYSTEM, "ssm:DescribeParameters", cause));
    }
    const text = `parameter ${name} was just read, but DescribeParameters does not list it`;
    throw new PortError(SYSTEM, "unavailable", text);
  }

  async function textFor(
    name: string,
    before: Parameter,
    value: Value,
    { staysPlain, isRestored }: TextForm,
  ): Promise<string> {
    const { Value: text = "", Version = 1 } = before;
    const held = parseValue(text) ?? {};
    if (isRestored?.(held)) return text;
    if (isRestored && Version > 1) {
      // A former version that can't be read must not stop a rollback.
      const former = await read(`${name}:${Version - 1}`).catch((error: unknown) => {
        if (!isRefusal(error)) throw error;
      });
      if (former?.Value && isRestored(parseValue(former.Value) ?? {})) return former.Value;
    }
    const isPlain = held instanceof PlainText && staysPlain?.(held.token);
    return (isPlain && value.token) || JSON.stringify(value);
  }

  return {
    read,
    /** Writes the value to a SecureString, unless the parameter already holds it. */
    async put(parameter: string, value: Value, form: TextForm = {}): Promise<void> {
      const before = await read(parameter);
      const text = await textFor(parameter, before ?? {}, value, form);
      if (before?.Value === text) return;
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
        throw withParameterName(parameter, toRedactedPortError(SYSTEM, "ssm:PutParameter", cause));
      });
    },
  };
}

export type MachineParameters = ReturnType<typeof createMachineParameters>;

interface MachineParametersOptions {
  /** The account and region of the instances that read the parameters. */
  readonly account: string;
  readonly region: string;
  /** The id or alias of the parameters' KMS key. @default the account's key for Systems Manager */
  readonly kmsKeyId?: string;
}

/**
 * SecureStrings that only one machine may read: each is tagged with an instance's ARN, and the instance role may read only
 * parameters with its own tag. Methods throw a `PortError` of system `ssm`.
 */
export function createMachineParameters(
  client: SSMClient,
  { kmsKeyId, ...accountAndRegion }: MachineParametersOptions,
) {
  return {
    /** Creates or replaces the parameter `<path>/<instance id>`. */
    async put(path: string, id: NodeId, text: string): Promise<void> {
      const Name = `${path}/${id}`;
      await replaceParameter(client, {
        Name,
        Value: text,
        Type: "SecureString",
        // The account's default may be the advanced tier, whose data keys need another permission.
        Tier: "Standard",
        ...(kmsKeyId && { KeyId: kmsKeyId }),
        Tags: [
          { Key: INSTANCE_TAG_KEY, Value: instanceArn(accountAndRegion, InstanceId.parse(id)) },
        ],
      }).catch((cause: unknown) => {
        throw cause instanceof PortError ? withParameterName(Name, cause) : cause;
      });
    },
    /** Deletes the machine's parameter. A missing parameter is not an error. */
    async remove(path: string, id: NodeId): Promise<void> {
      const Name = `${path}/${id}`;
      const command = new DeleteParameterCommand({ Name });
      await client.send(command).catch((cause: unknown) => {
        if (cause instanceof Error && cause.name === "ParameterNotFound") return;
        throw withParameterName(Name, toPortError(SYSTEM, "ssm:DeleteParameter", cause));
      });
    },
  };
}

/** Prefixes the error's message with the parameter's name. */
function withParameterName(name: string, error: PortError): PortError {
  const { system, kind, message, cause } = error;
  return new PortError(system, kind, `parameter ${name}: ${message}`, { cause });
}

/** Somebody else has written the variable since it was read. */
const CONFLICT = 409;

const Variable = z.object({ ModifyIndex: z.number(), Items: z.record(z.string(), z.string()) });

export type VariableMirrors = ReturnType<typeof createVariableMirrors>;

/**
 * Mirrors secrets to Nomad variables. Nomad's ACLs decide who reads them, such as the jobs of that path. Methods throw a
 * `PortError` of system `nomad`.
 */
export function createVariableMirrors({ http }: Pick<AclSession, "http">) {
  const read = ({ path, namespace }: NomadVariable) =>
    http.read({ method: "GET", path: VARIABLE_PATH + path, query: { namespace } }, Variable);
  return {
    read,
    /** Replaces the variable's items with the value's fields, unless they are equal already. */
    async put({ path: variablePath, namespace }: NomadVariable, value: Value): Promise<void> {
      const path = VARIABLE_PATH + variablePath;
      const found = await read({ path: variablePath, namespace });
      if (isDeepStrictEqual(found?.value.Items, { ...value })) return;
      // A check-and-set index of 0 requires that the variable does not exist yet.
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
      const text = `PUT ${path}: somebody else has changed the variable since Drover read it`;
      throw new PortError("nomad", "unavailable", text);
    },
  };
}
