import { execFile } from "node:child_process";
import { mkdir, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { caKeyAlias } from "../../core/contracts/stored/certificates.ts";
import { type Certificates, DEPLOYMENT, PATHS } from "./certificates.ts";
import { REPOSITORY } from "./samples.ts";
import { type Heard, reply, startScriptedServer } from "./scripted-server.ts";

const SCRIPTS = {
  "drover-join": "infra/machines/user-data.sh",
  "drover-certificate": "infra/machines/certificate.sh",
};

/**
 * A machine of a cluster that runs the real scripts in a folder. Its AWS CLI and metadata service lead to the model,
 * with the rights of the instance's role.
 * @param systemctl does what systemd would do for each unit in a command.
 */
export async function startClusterMachine(
  certificates: Certificates,
  id: InstanceId,
  root: string,
  systemctl: (action: string, unit: string) => unknown,
) {
  const { aws } = certificates;
  const address = aws.ec2.get(id).privateIpAddress;
  const metadata: Record<string, string> = {
    token: "token",
    "instance-id": id,
    "local-ipv4": address,
    region: aws.region,
    "target-lifecycle-state": "InService",
  };

  async function answer({ url, body }: Heard): Promise<string | undefined> {
    const name = url.pathname.split("/").at(-1) ?? "";
    const [action = "", ...words] = body.split("\x1f").slice(0, -1);
    const option = (key: string) => words[words.indexOf(key) + 1] ?? "";
    if (name === "systemctl") {
      for (const unit of words.filter((word) => word !== "--now")) await systemctl(action, unit);
      return "";
    }
    if (name !== "aws") return metadata[name];
    if (action === "kms") {
      if (option("--key-id") !== caKeyAlias(DEPLOYMENT.name)) return undefined;
      return aws.kms.publicKey.export({ type: "spki", format: "der" }).toString("base64");
    }
    if (words[0] === "get-parameter") return aws.roleOf(id).read(option("--name"));
    aws.roleOf(id).overwrite(option("--name"), option("--value"));
    await certificates.changed(option("--name"));
    return "";
  }

  const server = await startScriptedServer((heard, response) =>
    answer(heard).then(
      (text) => reply(response, text === undefined ? 404 : 200, text ?? ""),
      (error: unknown) => reply(response, 500, String(error)),
    ),
  );
  for (const folder of ["bin", "etc/consul.d", "etc/nomad.d", "etc/vault.d"]) {
    await mkdir(join(root, folder), { recursive: true });
  }
  for (const name of ["aws", "systemctl"]) {
    const script = forwardingScript(new URL(name, server.address));
    await writeFile(join(root, "bin", name), script, { mode: 0o755 });
  }
  for (const [name, file] of Object.entries(SCRIPTS)) {
    await symlink(join(REPOSITORY, file), join(root, "bin", name));
  }
  const settings = {
    PATH: `${root}/bin:${process.env.PATH}`,
    ROOT: root,
    IMDS: server.address,
    LOCAL_ADDRESS: address,
    PARAMETER_PATH: PATHS.introductions,
    // Otherwise each `openssl x509` reads all the CAs of this machine.
    SSL_CERT_FILE: "/dev/null",
    PAUSE_SECONDS: "2",
    RETURN_SECONDS: "0",
  };
  return {
    id,
    address,
    close: server.close,
    /** @returns what the script printed. @throws if it fails. */
    async run(script: keyof typeof SCRIPTS, more: NodeJS.ProcessEnv = {}): Promise<string> {
      const env = { ...settings, ...more };
      return (await promisify(execFile)("bash", [join(root, "bin", script)], { env })).stdout;
    },
  };
}

/** A command that posts its arguments and prints the answer. It uses bash alone, since curl is slow to start. */
function forwardingScript({ hostname, port, pathname }: URL): string {
  return String.raw`#!/bin/bash
    LC_ALL=C
    printf -v body '%s\037' "$@"
    exec 3<>/dev/tcp/${hostname}/${port} || exit
    printf 'POST ${pathname} HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s' ${"$"}{#body} "$body" >&3
    read -r _ status _ <&3
    while read -r header <&3 && [ "$header" != $'\r' ]; do :; done
    IFS= read -rd '' answer <&3
    [ "$status" = 200 ] || { echo "$status $answer" >&2; exit 254; }
    printf %s "$answer"`;
}
