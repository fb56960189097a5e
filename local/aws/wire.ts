import { JsonCodec2 } from "@smithy/core/protocols";
import { NormalizedSchema } from "@smithy/core/schema";
import { XMLBuilder } from "fast-xml-parser";
import { AwsError } from "./context.ts";
import type { Callable, Operation } from "./operations.ts";

/** A request to any AWS API, its body read. */
export interface AwsRequest {
  /** The header `X-Amz-Target` of the JSON protocols, such as `AmazonSQS.SendMessage`. */
  readonly target: string | undefined;
  readonly body: string;
}

export interface AwsAnswer {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/**
 * Answers a request in the protocol it came in: AWS's JSON, or one of the two query protocols with form fields in
 * and XML out. How each field is written say the schemas that the SDK's own clients work by.
 */
export async function answerRequest(
  operations: ReadonlyMap<string, Callable>,
  { target, body }: AwsRequest,
): Promise<AwsAnswer> {
  const fields = fieldsOf({ target, body });
  const name = target?.split(".").at(-1) ?? fields.get("Action") ?? "";
  const protocol = protocolOf(target, fields);
  try {
    const operation = operations.get(name);
    if (!operation) {
      const asked = target ?? `${protocol === EC2 ? "ec2" : "autoscaling"}:${name}`;
      throw new AwsError("InvalidAction", `The model has no action ${asked}.`);
    }
    const [input, output] = schemasOf(operation);
    const sent = target === undefined ? readFields(input, fields, "", protocol === EC2) : body;
    const read = typeof sent === "string" ? await readJson(input, sent) : sent;
    return protocol.answer(name, output, (await operation.call(read ?? {})) ?? {});
  } catch (error) {
    if (!(error instanceof AwsError)) throw error;
    return protocol.refuse(error);
  }
}

/** Answers a request with an error, in the protocol it came in. */
export function refuseRequest(request: AwsRequest, error: AwsError): AwsAnswer {
  return protocolOf(request.target, fieldsOf(request)).refuse(error);
}

function fieldsOf({ target, body }: AwsRequest): URLSearchParams {
  return new URLSearchParams(target === undefined ? body : "");
}

function protocolOf(target: string | undefined, fields: URLSearchParams): Protocol {
  if (target !== undefined) return JSON_PROTOCOL;
  return isEc2(fields) ? EC2 : QUERY;
}

interface Protocol {
  answer(name: string, schema: NormalizedSchema, output: unknown): AwsAnswer;
  refuse(error: AwsError): AwsAnswer;
}

const JSON_PROTOCOL: Protocol = {
  answer(_name, schema, output) {
    const serializer = codec.createSerializer();
    serializer.write(schema, output);
    return jsonAnswer(200, new TextDecoder().decode(serializer.flush() as Uint8Array));
  },
  refuse: ({ status, code, message }) =>
    jsonAnswer(status, JSON.stringify({ __type: code, message })),
};

const QUERY: Protocol = {
  answer: (name, schema, output) =>
    xmlAnswer(200, {
      [`${name}Response`]: {
        [`${name}Result`]: toXml(schema, output),
        ResponseMetadata: { RequestId: crypto.randomUUID() },
      },
    }),
  refuse({ status, code, message }) {
    const problem = { Type: status < 500 ? "Sender" : "Receiver", Code: code, Message: message };
    const document = { Error: problem, RequestId: crypto.randomUUID() };
    return xmlAnswer(status, { ErrorResponse: document });
  },
};

const EC2: Protocol = {
  answer: (name, schema, output) =>
    xmlAnswer(200, {
      [`${name}Response`]: { requestId: crypto.randomUUID(), ...toXml(schema, output) },
    }),
  refuse({ status, code, message }) {
    const problem = { Errors: { Error: { Code: code, Message: message } } };
    return xmlAnswer(status, { Response: { ...problem, RequestID: crypto.randomUUID() } });
  },
};

/** EC2's requests bear the version of its API. */
function isEc2(fields: URLSearchParams): boolean {
  return fields.get("Version") === "2016-11-15";
}

/** Where the SDK's schema of an operation has those of its input and output. */
const [INPUT, OUTPUT] = [4, 5];

function schemasOf({ Command }: Operation): [NormalizedSchema, NormalizedSchema] {
  const { schema } = new Command({} as never) as { readonly schema?: never[] };
  if (!schema) throw new Error(`${Command.name} has no schema`);
  return [
    NormalizedSchema.of(schema[INPUT] as never),
    NormalizedSchema.of(schema[OUTPUT] as never),
  ];
}

/** Times are seconds since 1970 in AWS's JSON. */
const codec = new JsonCodec2({ timestampFormat: { useTrait: true, default: 7 }, jsonName: false });

async function readJson(schema: NormalizedSchema, body: string): Promise<unknown> {
  return codec.createDeserializer().read(schema, body || "{}");
}

/** Reads what a prefix such as `Filter.1.` names among form fields; undefined when there is nothing. */
function readFields(
  schema: NormalizedSchema,
  fields: URLSearchParams,
  prefix: string,
  isEc2: boolean,
): unknown {
  if (schema.isStructSchema()) {
    const entries = [...schema.structIterator()].map(([name, member]) => {
      const { xmlName = name, ec2QueryName } = member.getMergedTraits();
      const key = isEc2 ? (ec2QueryName ?? capitalized(String(xmlName))) : xmlName;
      return [name, readFields(member, fields, `${prefix}${key}.`, isEc2)] as const;
    });
    const present = entries.filter(([, value]) => value !== undefined);
    return present.length > 0 ? Object.fromEntries(present) : undefined;
  }
  if (schema.isListSchema()) {
    const items: unknown[] = [];
    for (;;) {
      const item = `${prefix}${isEc2 ? "" : "member."}${items.length + 1}.`;
      const value = readFields(schema.getValueSchema(), fields, item, isEc2);
      if (value === undefined) return items.length > 0 ? items : undefined;
      items.push(value);
    }
  }
  const text = fields.get(prefix.slice(0, -1)) ?? undefined;
  if (text === undefined) return undefined;
  if (schema.isBooleanSchema()) return text === "true";
  if (schema.isNumericSchema()) return Number(text);
  return schema.isTimestampSchema() ? new Date(text) : text;
}

function capitalized(name: string): string {
  return name.charAt(0).toUpperCase() + name.slice(1);
}

type Xml = Readonly<Record<string, unknown>>;

/** A structure as the XML that the SDK expects of it. */
function toXml(schema: NormalizedSchema, value: unknown): Xml {
  const members = Object.entries(value ?? {}).flatMap(([name, member]) => {
    if (member === undefined) return [];
    const of = schema.getMemberSchema(name);
    return [[of.getMemberTraits().xmlName ?? name, toXmlContent(of, member)] as const];
  });
  return Object.fromEntries(members);
}

function toXmlContent(schema: NormalizedSchema, value: unknown): unknown {
  if (value instanceof Date) return value.toISOString();
  if (Array.isArray(value)) {
    const of = schema.getValueSchema();
    const name = String(of.getMergedTraits().xmlName ?? "member");
    return { [name]: value.map((item) => toXmlContent(of, item)) };
  }
  if (schema.isMapSchema())
    return { entry: Object.entries(value ?? {}).map(([key, each]) => ({ key, value: each })) };
  return schema.isStructSchema() ? toXml(schema, value) : value;
}

const builder = new XMLBuilder();

function xmlAnswer(status: number, document: Xml): AwsAnswer {
  return { status, headers: { "content-type": "text/xml" }, body: builder.build(document) };
}

function jsonAnswer(status: number, body: string): AwsAnswer {
  return { status, headers: { "content-type": "application/x-amz-json-1.1" }, body };
}

/** What STS says of the caller: it is always the same user. */
export function callerIdentity({ account: Account }: { readonly account: string }): AwsAnswer {
  const caller = { Arn: `arn:aws:iam::${Account}:user/local`, UserId: "local", Account };
  const GetCallerIdentityResponse = { GetCallerIdentityResult: caller };
  return xmlAnswer(200, { GetCallerIdentityResponse });
}
