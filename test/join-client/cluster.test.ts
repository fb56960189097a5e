import { expect, it } from "vitest";
import { MACHINES_POLICY } from "../../core/contracts/stored/introduction.ts";
import { DEPLOYMENT } from "../helpers/certificates.ts";
import { SECRETS } from "../helpers/first-start.ts";
import { Launches } from "../helpers/launches.ts";

it("a client of a cluster that Drover has created gets the current gossip key, and can ask for a certificate", async () => {
  const scenario = new Launches({ config: { cluster: DEPLOYMENT.cluster } });
  const { aws, consul } = scenario.cluster;
  const policy = consul.access.putPolicy(MACHINES_POLICY, {});
  aws.secrets.create(SECRETS.consulGossipKey);
  for (const key of ["first", "rotated"]) {
    aws.secrets.put(SECRETS.consulGossipKey, JSON.stringify({ key }));
    const id = scenario.launchOne();
    expect(await scenario.finished(id)).toBe("joined");
    const { read } = aws.roleOf(id);
    const { cluster } = JSON.parse(read(`/drover/nodes/${id}/introduction`));
    expect(cluster).toEqual({ consulGossipKey: key });
    expect(read(`/drover/nodes/certificate-requests/${id}`)).toBe("{}");
    expect(consul.tokens().at(-1)?.policies).toEqual([policy]);
    await scenario.left(id);
    expect(scenario.traces(id)).toEqual([]);
  }
});
