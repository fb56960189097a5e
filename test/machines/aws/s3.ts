import type { IncomingMessage } from "node:http";
import { buffer } from "node:stream/consumers";
import type { AwsModel } from "../../../local/aws/model.ts";
import type { Answer } from "./services.ts";

export function isForS3({ url = "" }: IncomingMessage): boolean {
  return /[?&](versions\b|versionId=|x-id=(Put|Get|Delete)Object)/.test(url);
}

/** The versioned bucket of the snapshots, in S3's own protocol. */
export async function answerS3({ objects }: AwsModel, request: IncomingMessage): Promise<Answer> {
  const { pathname, searchParams } = new URL(request.url ?? "", "http://s3");
  if (pathname.endsWith("/deployment.json")) return answerRecord(request);
  if (request.method === "PUT") {
    const Key = pathname.split("/").slice(2).join("/");
    const content = await buffer(request);
    const version = request.headers["x-amz-meta-version"]?.toString();
    const Metadata = version ? { version } : undefined;
    objects.unshift({
      Key,
      VersionId: `v${objects.length}`,
      LastModified: new Date(),
      content,
      Metadata,
    });
    return { body: "" };
  }
  if (!searchParams.has("versions")) {
    const found = objects.find(({ VersionId }) => VersionId === searchParams.get("versionId"));
    const headers = found?.Metadata && { "x-amz-meta-version": found.Metadata.version };
    return found ? { headers, body: found.content } : { status: 404, body: "" };
  }
  const versions = objects
    .filter(({ Key }) => Key.startsWith(searchParams.get("prefix") ?? ""))
    .map(
      ({ Key, VersionId, LastModified, content }) =>
        `<Version><Key>${Key}</Key><VersionId>${VersionId}</VersionId><Size>${content.length}</Size>
        <LastModified>${LastModified.toISOString()}</LastModified></Version>`,
    );
  return { body: `<ListVersionsResult>${versions.join("")}</ListVersionsResult>` };
}

let record = Buffer.alloc(0);

/** The deployment's record, which has the lease. The stories run one command at a time, so no write can lose a race. */
async function answerRecord(request: IncomingMessage): Promise<Answer> {
  if (request.method !== "GET") {
    record = await buffer(request);
    return { body: "" };
  }
  if (record.length > 0) return { headers: { etag: '"1"' }, body: record };
  return { status: 404, body: "<Error><Code>NoSuchKey</Code></Error>" };
}
