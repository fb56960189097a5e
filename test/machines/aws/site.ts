import { execFileSync } from "node:child_process";
import { symlinkSync, writeFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { join } from "node:path";
import type { AwsModel } from "../../../local/aws/model.ts";
import { runSiteHost } from "../hosts/hosts.ts";
import { FOLDER, HUB, SITE_ROUTER } from "../settings.ts";
import { startDns } from "./dns.ts";
import { type Answer, site } from "./services.ts";

/** Stands for AWS's installer and agent: it registers, and writes the two files that the agent would. */
const SETUP_CLI = `#!/bin/bash
set -eu
while [ $# -gt 0 ]; do
  case $1 in -activation-id) id=$2 ;; -activation-code) code=$2 ;; esac
  shift
done
mkdir -p /var/lib/amazon/ssm ~root/.aws
curl --silent --show-error --fail --output /var/lib/amazon/ssm/registration http://${HUB}/site/register/$id/$code
printf '[default]\\naws_access_key_id = site\\naws_secret_access_key = site\\n' >~root/.aws/credentials
`;

/**
 * The network of the site: a second bridge, to which the hub routes, with a resolver that knows only public names.
 * Its machines are called berlin-N, and have the address N, which has to be above those of the instances.
 *
 *   /site/boot/N                switches a machine on
 *   /site/deploy/old, .../new   the versions that `drover node` installs
 */
export function startSite(aws: AwsModel, inPublic: (name: string) => readonly string[]) {
  const ip = (words: string) => execFileSync("ip", words.split(" "));
  ip("link add bridge1 address 02:77:00:00:01:01 up type bridge");
  ip(`address add ${SITE_ROUTER}/24 dev bridge1`);
  // Only in the hub's namespace, which has no route out.
  writeFileSync("/proc/sys/net/ipv4/ip_forward", "1");
  startDns(inPublic, SITE_ROUTER);

  const addressOf = (number: string) => SITE_ROUTER.replace(/1$/, number);
  function setAgent(number: string, isOn: boolean) {
    const node = aws.managedNodes.list().findLast(({ address }) => address === addressOf(number));
    if (node) aws.managedNodes[isOn ? "startAgent" : "stopAgent"](node.id);
  }

  return ({ url = "", socket }: IncomingMessage): Answer => {
    if (url.endsWith("ssm-setup-cli")) return { body: SETUP_CLI };
    const [action, first = "", second = ""] = url.split("/").slice(2);
    if (action === "register") {
      const address = socket.remoteAddress ?? "";
      const id = aws.managedNodes.register(first, second, address);
      symlinkSync(`berlin-${address.split(".").at(-1)}`, join(FOLDER, id));
      return { body: JSON.stringify({ ManagedInstanceID: id, Region: aws.region }) };
    }
    if (action === "boot")
      void runSiteHost(`berlin-${first}`, addressOf(first), (isOn) => setAgent(first, isOn));
    if (action === "deploy") site.age = first as "old" | "new";
    return { body: "" };
  };
}
