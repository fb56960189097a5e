import { expect, it } from "vitest";
import { imagesOf } from "../../../core/clients/nomad/images.ts";

it.each([
  [{ image: "postgres:17" }, true, /^$/],
  [{ image: `postgres@sha256:${"a".repeat(64)}` }, true, /^$/],
  [{ image: "postgres:latest" }, true, /latest/],
  [{ image: "registry.test:5000/postgres" }, true, /latest/],
  [{ image: "postgres:17", force_pull: true }, true, /force_pull/],
  [{ image: "postgres:17", auth: [{ username: "shop" }] }, false, /credentials/],
  [{ image: "postgres:17", load: "postgres.tar" }, false, /artifact/],
  [{ image: `postgres:$\{meta.version}` }, false, /only Nomad/],
  [{ image: "--all-tags" }, false, /only Nomad/],
  [{ image: "postgres:17\nredis:8" }, false, /only Nomad/],
])("a machine can pull %j ahead of the job: %s", (config, isPullable, caveat) => {
  const [image] = imagesOf("docker", config);
  expect(image).toMatchObject({ name: config.image, isPullable });
  expect(image.caveat ?? "").toMatch(caveat);
});

it("only Docker's images are pulled", () => {
  expect(imagesOf("podman", { image: "postgres:17" })).toEqual([]);
});
