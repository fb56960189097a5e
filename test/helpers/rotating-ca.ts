import { AwsModel } from "../../local/aws/model.ts";
import { VirtualClock } from "../../local/clock.ts";
import { createRotationWorld, startRotating } from "./rotation-world.ts";
import { testConfig } from "./samples.ts";

const DAY = 86_400;
const COMMON = { role: "nomad-client", verifySeconds: 60, graceSeconds: 60 };
export const CERTIFICATE = {
  ...{ ...COMMON, name: "leaf", secret: "leaf", kind: "vault-certificate" },
  ...{ commonName: "client.global.nomad", everySeconds: DAY, ttlSeconds: 2 * DAY },
};
export const CA = {
  ...{ ...COMMON, name: "ca", secret: "ca", kind: "vault-ca", commonName: "Nomad agents" },
  ...{ testName: "test.global.nomad", everySeconds: 3 * DAY, ttlSeconds: 10 * DAY },
};

/** The rotations "ca" and "leaf". */
export function caConfig(change = {}, more = []) {
  const vault = { address: "https://vault:8200", login: { method: "aws", role: "drover" } };
  return testConfig({ vault, rotate: { of: [{ ...CA, ...change }, CERTIFICATE, ...more] } });
}

/** Runs them in virtual time. @param first what the CA's secret holds. */
export function rotatingCa(config, kindOf, first, clock = new VirtualClock()) {
  const aws = new AwsModel({ clock });
  aws.secrets.create("ca", JSON.stringify(first));
  aws.secrets.create("leaf");
  const world = createRotationWorld({ aws, kindOf });
  startRotating(world, { rotations: config.rotate.of });
  return {
    world,
    record: () => world.rotations.all().find(({ name }) => name === "ca"),
    held: (secret) => JSON.parse(aws.secrets.get(secret).value),
    /** Asks for rotations, and lets an hour pass after each. */
    async rotate(...names) {
      for (const rotation of names) {
        world.queue.send(JSON.stringify({ rotation, ask: { kind: "start", by: "operator" } }));
        await clock.advance(3_700);
      }
    },
  };
}
