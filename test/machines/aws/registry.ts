import { hash } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { join } from "node:path";
import { FOLDER } from "../settings.ts";
import { type Answer, ECR_LOGIN, largeFile } from "./services.ts";

const TYPE = "application/vnd.docker";

/** Any registry, for pulls. The last part of a repository's name chooses one of the packed images, for any tag but `missing`. */
export function answerPull({ url = "", headers }: IncomingMessage): Answer {
  if (headers.host === process.env.REGISTRY && headers.authorization !== `Basic ${ECR_LOGIN}`) {
    return { status: 401, headers: { "www-authenticate": 'Basic realm="ecr"' }, body: "" };
  }
  if (url === "/v2/") return { body: "{}" };
  const [name = "", kind, wanted] = url.split("/").slice(-3);
  if (wanted === "missing") {
    const body = JSON.stringify({ errors: [{ code: "MANIFEST_UNKNOWN", message: "no such tag" }] });
    return { status: 404, headers: { "content-type": "application/json" }, body };
  }
  const image = join(FOLDER, "images", name);
  const config = readFileSync(`${image}.json`, "utf8");
  const [digest] = JSON.parse(config).rootfs.diff_ids;
  if (kind === "blobs") return { body: wanted === digest ? largeFile(`${image}.tar`) : config };
  const mediaType = `${TYPE}.distribution.manifest.v2+json`;
  const { size } = statSync(`${image}.tar`);
  const manifest = {
    schemaVersion: 2,
    mediaType,
    config: {
      mediaType: `${TYPE}.container.image.v1+json`,
      digest: `sha256:${hash("sha256", config)}`,
      size: config.length,
    },
    layers: [{ mediaType: `${TYPE}.image.rootfs.diff.tar.gzip`, digest, size }],
  };
  return { headers: { "content-type": mediaType }, body: JSON.stringify(manifest) };
}
