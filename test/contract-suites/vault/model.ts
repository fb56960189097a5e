import { createVault } from "../../../core/clients/vault/index.ts";
import { appRoleLogin } from "../../../core/clients/vault/login.ts";
import { createVaultSession } from "../../../core/clients/vault/session.ts";
import { VirtualClock } from "../../../local/clock.ts";
import { inProcessVault } from "../../../local/in-process.ts";
import { startVaultFace } from "../../../local/vault/http.ts";
import { VaultModel } from "../../../local/vault/model.ts";
import { NODE_ROLE, setUpForDrover, setUpForRotation } from "../../../local/vault/set-up.ts";
import { EVERYTHING, NOTHING, newJwtKeys, type VaultServer } from "./server.ts";

/** The model behind its HTTP face. */
export async function startModelVault(): Promise<VaultServer> {
  // JWTs are made with the machine's time.
  const clock = new VirtualClock(new Date());
  const model = new VaultModel(clock);
  const { credentials: drover } = setUpForDrover(model);
  const rotate = setUpForRotation(model);
  const jwtKeys = newJwtKeys();
  const jwtRole = { boundAudiences: ["vault"], policies: ["drover"], tokenTtlSeconds: 1_200 };
  model.jwtAuths.set("jwt", { publicKeys: [jwtKeys.publicKey], roles: { drover: jwtRole } });
  const face = await startVaultFace(model);

  function addUser(name: string, policy: string) {
    model.putPolicy(name, policy);
    const roleId = model.addAppRole(name, { policies: [name], tokenTtlSeconds: 1_200 });
    const { secretId } = model.addSecretId(name);
    return { roleId, secretId };
  }

  return {
    address: face.address,
    rootToken: model.rootToken,
    users: {
      drover,
      everything: addUser("everything", EVERYTHING),
      nothing: addUser("nothing", NOTHING),
      rotate,
    },
    jwtKeys,
    async makeShortSecretId(instanceId) {
      const metadata = { instance_id: instanceId };
      model.addSecretId(NODE_ROLE, { metadata, numUses: 1, ttlSeconds: 1 });
    },
    addTokenRole: async (name, role) => model.addTokenRole(name, role),
    async removeTokenRole(name) {
      model.tokenRoles.delete(name);
    },
    async addAppRole(name, secretIdNumUses) {
      model.addAppRole(name, { policies: [], secretIdNumUses });
    },
    async addCertificateRole(name, role) {
      model.pkis.get("pki")?.addRole(name, role);
    },
    async addIssuer() {
      model.pkis.get("pki")?.addRoot();
    },
    async revokeFormerIssuers() {
      const issuers = model.pkis.get("pki")?.issuers ?? [];
      for (const issuer of issuers.slice(0, -1)) issuer.revokedAt = clock.now();
    },
    clock,
    wait: (seconds) => clock.advance(seconds),
    throttle: async () => model.faults.set("throttled"),
    endThrottling: async () => model.faults.clear(),
    async seal() {
      model.isSealed = true;
    },
    stop: () => face.close(),
  };
}

/** A model set up for Drover, a client of it, and how often that has logged in. */
export function vaultWorld({ ttlSeconds = 1_000 } = {}) {
  const clock = new VirtualClock();
  const model = new VaultModel(clock);
  const { credentials } = setUpForDrover(model, { droverTokenTtlSeconds: ttlSeconds });
  const session = createVaultSession({
    address: "model:",
    transport: inProcessVault(model),
    retry: { retries: 0 },
    login: appRoleLogin({ credentials: async () => credentials }),
    clock,
  });
  const vault = createVault({ session, role: NODE_ROLE, deployment: "test" });
  return { clock, model, credentials, session, vault };
}

/** Drover's tokens that live: as many as it logged in, until they run out. */
export function logins(model: VaultModel): number {
  return model.liveTokens().filter(({ policies }) => policies.includes("drover")).length;
}
