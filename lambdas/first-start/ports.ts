import type { Control } from "../../core/cluster/ports/index.ts";
import type { Logins } from "../../core/contracts/config/logins.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type {
  clusterSecrets,
  FirstStartItem,
  FirstStartLine,
} from "../../core/contracts/stored/first-start.ts";
import type { Product, Snapshot } from "../../core/contracts/stored/snapshots.ts";
import { addSeconds, timingsOf } from "../../core/contracts/util/time.ts";
import type { Versions } from "../../core/contracts/versions.ts";
import { CheckpointedPass } from "../../core/engine/checkpoint.ts";
import { again, type Result } from "../../core/engine/engine.ts";
import {
  type Clock,
  type Metrics,
  PortError,
  type Records,
} from "../../core/engine/ports/index.ts";

/** The fields of a policy, a role or the like. */
export type Settings = Readonly<Record<string, unknown>>;

/** A resource that first-start creates and keeps up to date, such as a policy, a token or a secret. */
export interface Part {
  /** Such as `Nomad policy drover`. The record identifies the part by this name, so it must not change. */
  readonly name: string;
  /** What the journal says when it is created. @default "created <name>" */
  readonly journalMessage?: string;
  /**
   * The fields that Drover keeps up to date, in the form in which `read` returns them. To unset a field, give it an empty
   * value. @default the part only has to exist
   */
  readonly wanted?: Settings;
  /** Older values of `wanted` with which Drover works too. They count as Drover's own, and an edit of them is not outdated. */
  readonly sufficient?: Settings | undefined;
  /** Whether the part is created again when somebody has deleted it. @default only during a set-up */
  readonly isRequired?: boolean;
  /** Replaces the values that point at the deployment itself, such as its CA. A snapshot can have a former deployment's. */
  repoint?(found: Settings): Settings;
  /** @returns false or undefined when it does not exist. */
  read(): Promise<Settings | false | undefined>;
  /**
   * Creates or updates the part. If the function crashes before the response, the next pass finds the result with `read`.
   * @param settings the result of `read`, with Drover's changes.
   */
  write(settings: Settings, exists: boolean): Promise<unknown>;
}

export interface LoginPart extends Part {
  /** Whether `write` also sends the client secret, which can't be read back. */
  readonly hasSecret?: boolean;
  /** An earlier part that must be applied first. Otherwise this part could grant access to the wrong users. */
  readonly needs?: Part;
}

/** The parts that a server needs for `cluster.logins`, and the leftovers of earlier configurations. */
export interface LoginPlan {
  readonly parts: readonly LoginPart[];
  /** Each entry has the name that it had as a part. */
  readonly obsolete: readonly { readonly name: string; remove(): Promise<unknown> }[];
}

/** The configured logins, and what they need outside the cluster. */
export interface LoginPorts {
  readonly config: Logins | undefined;
  /** The current client secret of the OIDC provider. */
  clientSecret(): Promise<{ readonly value: string; readonly version: string }>;
  /** @throws {PortError} unless a provider answers under this issuer. */
  discover(provider: { readonly issuer: string; readonly ca?: string | undefined }): Promise<void>;
}

/** The fields of a secret's value. */
export type Fields = Readonly<Record<string, string>>;

/** Secrets in Secrets Manager. Errors are a `PortError` of system `secrets-manager` and hold no value. */
export interface Secrets {
  /** @returns undefined when there is no such secret. */
  read(name: string): Promise<Fields | undefined>;
  /** Reads a secret and discards its value, so that AWS counts the secret as used. */
  touch(name: string): Promise<"present" | "scheduled for deletion" | "missing">;
  /** Creates a secret. An existing secret is left unchanged. */
  create(name: string, value: Fields): Promise<void>;
  /** Replaces the value of a secret. */
  put(name: string, value: Fields): Promise<void>;
}

interface Restorable {
  /** Whether a token is valid. */
  knows(token: string | undefined): Promise<boolean>;
  /** Replaces all data with that of a snapshot. */
  restore(token: string, file: string): Promise<void>;
}

/** The servers of Nomad or Consul. Their first management token is generated in advance, and stored in its secret. */
export interface AclServers extends Restorable {
  hasLeader(): Promise<boolean>;
  /** Whether the management token is valid. */
  isBootstrapped(): Promise<boolean>;
  /** Bootstraps the ACLs with `token`, or else the management token. @returns false if they were already bootstrapped. */
  bootstrap(token?: string): Promise<boolean>;
  /** The policies, tokens and other parts that Drover's functions need. */
  parts(): Promise<readonly Part[]>;
}

export interface ConsulServers extends AclServers {
  /** Makes a server join the gossip pool through the agent at this address. @throws {PortError} if the join fails. */
  join(token: string, address: string): Promise<void>;
  /** The tokens of the first servers. Later ones get theirs from join-server. */
  serverTokens(): Promise<readonly Part[]>;
  /** What jobs need to log in with their workload identity. Nomad has to publish its signing keys by then. */
  partsForJobs(): readonly Part[];
}

export interface NomadServers extends AclServers {
  /** Whether Nomad publishes the keys that it signs workload identities with. */
  hasSigningKeys(): Promise<boolean>;
  /**
   * Stops the allocations that the servers list as running, but that have ended on their clients.
   * @returns their names, and the first error if some clients could not be asked.
   */
  stopEndedAllocations(): Promise<{
    readonly stopped: string[];
    readonly failure: string | undefined;
  }>;
  logins(): Promise<LoginPlan>;
}

/** A Vault server, with its state at the time of the read. */
export interface VaultServer extends Restorable {
  readonly address: string;
  readonly isInitialised: boolean;
  readonly isSealed: boolean;
  readonly isActive: boolean;
  /** Initialises Vault at this server. Vault returns the keys only once, in this response. */
  initialise(): Promise<{ readonly rootToken: string; readonly recoveryKeys: string }>;
  /** How many of its raft peers are healthy voters. @throws {PortError} `unavailable` for a moment after an election. */
  countVoters(rootToken: string): Promise<{ readonly voters: number; readonly peers: number }>;
  /** The parts that Drover and jobs need. Only the active server reliably knows which parts exist. */
  parts(rootToken: string): Promise<readonly Part[]>;
  logins(rootToken: string): Promise<LoginPlan>;
}

export interface FirstStartPorts {
  readonly record: Records<"first-start", FirstStartRecord>;
  readonly journal: { write(lines: readonly FirstStartLine[]): Promise<void> };
  readonly secrets: Secrets;
  readonly consul: ConsulServers;
  readonly nomad: NomadServers;
  readonly vault: {
    /** @throws {PortError} if a server does not respond and no other is initialised, since that server could be initialised. */
    servers(): Promise<readonly VaultServer[]>;
  };
  readonly logins: LoginPorts;
  readonly snapshots: {
    newest(product: Product, notAfter?: Date): Promise<Snapshot | undefined>;
    takenBy(snapshot: Snapshot): Promise<string | undefined>;
    withFile(snapshot: Snapshot, use: (file: string) => Promise<void>): Promise<void>;
  };
  /** The versions that the running servers were launched to install. */
  serverVersions(): Promise<readonly Versions[]>;
  /** The addresses of a few instances of the pools. */
  someClients(): Promise<readonly string[]>;
  /** Has all instances of the pools restart these agents. */
  restartClients(units: "nomad" | "consul nomad"): Promise<void>;
  /** Has all servers restart Vault at the same time. */
  restartVault(): Promise<unknown>;
  readonly control: Pick<Control, "mode">;
  readonly metrics: Metrics;
  readonly clock: Clock;
  readonly newId: () => string;
}

export type FirstStartRecord = Readonly<FirstStartItem>;

/** The dependencies of first-start. */
export interface Starter {
  readonly ports: FirstStartPorts;
  readonly names: SecretNames;
  /** The deployment continues a destroyed one (`cluster.sealKeyArn`), so the cluster has had data even without a record. */
  readonly isRebuilt: boolean;
}

/** The secrets of the servers, and those with the tokens of Drover's functions. */
type SecretNames = ReturnType<typeof clusterSecrets> & {
  readonly nomadToken: string;
  readonly consulToken: string;
};

/** No delay is needed: the schedule starts the next pass within a minute. */
export const NEXT_MINUTE = 0;

/** One pass of first-start. */
export class Start extends CheckpointedPass<FirstStartRecord> {
  readonly ports: FirstStartPorts;
  readonly names: SecretNames;
  readonly isRebuilt: boolean;

  constructor(record: FirstStartRecord, { ports, names, isRebuilt }: Starter) {
    super(record, ports.clock);
    this.ports = ports;
    this.names = names;
    this.isRebuilt = isRebuilt;
  }

  /**
   * Waits until an operator has fixed the cause. Raises the alarm only from the second pass on, because the first response
   * may have come from a lagging server.
   */
  stop(why: string): Result<never> {
    if (this.waitingSince) this.ports.metrics.count(METRICS.startHeldUp);
    return again(NEXT_MINUTE, why);
  }

  /** The lease for a step that may take all of the function's time. */
  get longLease(): FirstStartRecord["lease"] {
    const until = addSeconds(this.now, timingsOf("first-start").leaseSeconds);
    return this.record.lease && { ...this.record.lease, until };
  }

  /**
   * Picks the one server that initialises Vault; the others then join it. Initialising two servers would create two clusters,
   * so the choice is stored first. After a crash the same server is asked again, and refuses a second initialisation.
   */
  async chooseVaultServer(servers: readonly VaultServer[]): Promise<VaultServer> {
    const chosen = servers.find(({ address }) => address === this.record.vaultServer) ?? servers[0];
    if (!chosen) throw new PortError("vault", "unavailable", "no Vault server has an address yet");
    await this.save({ vaultServer: chosen.address });
    return chosen;
  }

  /** Marks an unused Vault as lost. Called when Consul accepts a bootstrap token, which proves that the servers are new. */
  async sawNewServers(): Promise<void> {
    if (this.record.unusedVault) await this.save({ unusedVault: "lost" });
  }

  protected put(record: FirstStartRecord): Promise<FirstStartRecord | undefined> {
    return this.ports.record.put(record);
  }
}
