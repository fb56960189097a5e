import type { InstanceState } from "../../../core/cluster/ports/aws.ts";
import { Listeners } from "../../listeners.ts";
import { type AwsContext, AwsError, arn } from "../context.ts";
import { DEFAULT_IMAGE } from "./launch-template.ts";

/** How long an instance takes for what no setting changes. */
const STOPPING_SECONDS = 20;
const REBOOT_SECONDS = 20;
const ROOT_VOLUME_SECONDS = 30;

/** EC2 describes an ended instance for about an hour more. */
const REMEMBERED_SECONDS = 3_600;

/** EC2's instances and the way they come and go. */
export class Instances {
  readonly consoles: Ec2Consoles;
  /** For how long an instance stays in `shutting-down`, if not for the usual time. On a failed host that can be hours. */
  readonly shutdownSeconds = new Map<string, number>();
  protected readonly context: AwsContext;
  readonly #timings: Ec2Timings;
  readonly #instances = new Map<string, Ec2Instance>();
  readonly #changes = new Listeners<[Ec2Instance, before: InstanceState | undefined]>();
  /** Calls a listener after each change of state. @returns a call that ends this. */
  readonly onStateChange = this.#changes.add;
  readonly #reboots = new Listeners<[Ec2Instance, Reboot]>();
  /** Calls a listener when a machine goes down, and when it comes up again. */
  readonly onReboot = this.#reboots.add;

  constructor(context: AwsContext, timings: Partial<Ec2Timings>) {
    this.context = context;
    this.#timings = { pendingSeconds: 5, shuttingDownSeconds: 30, ...timings };
    this.consoles = new Ec2Consoles(context);
  }

  /** Starts an instance. */
  run(launch: Launch = {}): Ec2Instance {
    const { clock, ids, region } = this.context;
    const id = launch.id ?? ids.instanceId();
    if (this.#instances.has(id)) throw new Error(`there is an instance ${id} already`);
    const number = ids.next();
    const address = launch.privateIpAddress ?? `10.0.${(number >> 8) & 255}.${number & 255}`;
    this.#set(undefined, {
      id,
      zone: launch.zone ?? `${region}a`,
      launchedAt: clock.now(),
      spot: launch.spot ?? false,
      reserved: launch.reserved ?? false,
      nitro: launch.nitro ?? true,
      tags: launch.tags ?? {},
      ...(launch.vpcId && { vpcId: launch.vpcId }),
      imageId: launch.imageId ?? DEFAULT_IMAGE,
      privateIpAddress: address,
      privateDnsName:
        launch.privateDnsName ?? `ip-${address.replaceAll(".", "-")}.${region}.compute.internal`,
      state: launch.running ? "running" : "pending",
    });
    if (!launch.running) this.#comeUp(id, launch.pendingSeconds);
    return this.get(id);
  }

  /** Stops a running instance; its disk stays. @throws {AwsError} if unknown or in another state. */
  stop(id: string): void {
    this.#expect(id, "running");
    this.#move(id, "running", { state: "stopping" });
    this.context.clock.in(STOPPING_SECONDS, () => this.#move(id, "stopping", { state: "stopped" }));
  }

  /** Starts a stopped instance again. @throws {AwsError} if unknown or in another state. */
  start(id: string): void {
    this.#expect(id, "stopped");
    this.#move(id, "stopped", { state: "pending", launchedAt: this.context.clock.now() });
    this.#comeUp(id);
  }

  /** Boots a running instance anew. @throws {AwsError} if unknown or in another state. */
  reboot(id: string): void {
    this.#expect(id, "running");
    this.#downAndUp(id, "kept", REBOOT_SECONDS, () => {});
  }

  /**
   * Puts another root volume into a running instance, which boots from it.
   * @param then is called when it does, unless it ends before.
   * @throws {AwsError} if unknown or in another state.
   */
  replaceRootVolume(id: string, then: () => void = () => {}): void {
    this.#expect(id, "running");
    this.#downAndUp(id, "new", ROOT_VOLUME_SECONDS, then);
  }

  /** Ends an instance; does nothing to one that ends already. @throws {AwsError} if unknown. */
  terminate(id: string): Ec2Instance {
    const { state } = this.get(id);
    if (state === "shutting-down" || state === "terminated") return this.get(id);
    this.#move(id, state, { state: "shutting-down" });
    const seconds = this.shutdownSeconds.get(id) ?? this.#timings.shuttingDownSeconds;
    this.context.clock.in(seconds, () => {
      const gone = { state: "terminated", privateDnsName: "", privateIpAddress: "" } as const;
      this.#move(id, "shutting-down", gone);
      this.context.clock.in(REMEMBERED_SECONDS, () => {
        this.#instances.delete(id);
        this.consoles.forget(id);
      });
    });
    return this.get(id);
  }

  find(id: string): Ec2Instance | undefined {
    return this.#instances.get(id);
  }

  /** @throws {AwsError} InvalidInstanceID.NotFound. */
  get(id: string): Ec2Instance {
    const instance = this.find(id);
    if (instance) return instance;
    throw new AwsError("InvalidInstanceID.NotFound", `The instance ID '${id}' does not exist`);
  }

  list(): Ec2Instance[] {
    return [...this.#instances.values()];
  }

  #downAndUp(id: string, disk: Reboot["disk"], seconds: number, then: () => void): void {
    const tell = (phase: Reboot["phase"]) => this.#reboots.tell(this.get(id), { phase, disk });
    tell("down");
    this.context.clock.in(seconds, () => {
      if (this.find(id)?.state !== "running") return;
      tell("up");
      then();
    });
  }

  #comeUp(id: string, seconds = this.#timings.pendingSeconds): void {
    this.context.clock.in(seconds, () => this.#move(id, "pending", { state: "running" }));
  }

  #expect(id: string, state: InstanceState): void {
    if (this.get(id).state === state) return;
    const text = `The instance '${id}' is not in a state from which it can be stopped or started.`;
    throw new AwsError("IncorrectInstanceState", text);
  }

  #move(id: string, from: InstanceState, change: Partial<Ec2Instance>): void {
    const instance = this.#instances.get(id);
    if (instance?.state === from) this.#set(from, { ...instance, ...change });
  }

  #set(before: InstanceState | undefined, instance: Ec2Instance): void {
    this.#instances.set(instance.id, instance);
    this.consoles.changed(instance);
    this.context.announce({
      source: "aws.ec2",
      detailType: "EC2 Instance State-change Notification",
      resources: [arn(this.context, "ec2", `instance/${instance.id}`)],
      detail: { "instance-id": instance.id, state: instance.state },
    });
    this.#changes.tell(instance, before);
  }
}

export interface Ec2Instance {
  readonly id: string;
  readonly zone: string;
  /** When it was started last. */
  readonly launchedAt: Date;
  readonly spot: boolean;
  /** It runs in a Capacity Block, and ends with it. */
  readonly reserved: boolean;
  /** Its console can be read as it is now. */
  readonly nitro: boolean;
  readonly tags: Readonly<Record<string, string>>;
  readonly imageId: string;
  /** Set only outside the model's own VPC. */
  readonly vpcId?: string;
  /** Both are empty once the instance has ended, as EC2 answers. */
  readonly privateIpAddress: string;
  readonly privateDnsName: string;
  readonly state: InstanceState;
}

/** How to start an instance; what is left out is made up. */
export interface Launch {
  readonly id?: string;
  readonly zone?: string;
  readonly privateDnsName?: string;
  readonly privateIpAddress?: string;
  /** @default false */
  readonly spot?: boolean;
  /** @default false */
  readonly reserved?: boolean;
  /** @default true */
  readonly nitro?: boolean;
  readonly tags?: Readonly<Record<string, string>>;
  readonly imageId?: string;
  readonly vpcId?: string;
  /** true: it runs already, as if started long ago. */
  readonly running?: boolean;
  /** @default that of the model's timings */
  readonly pendingSeconds?: number;
}

/** How long an instance takes for what happens to it. */
export interface Ec2Timings {
  readonly pendingSeconds: number;
  readonly shuttingDownSeconds: number;
}

/** A machine goes down, and up again, while EC2 calls the instance `running`: no event tells of it. */
interface Reboot {
  readonly phase: "down" | "up";
  /** `new`: nothing of what was on the disk is left. */
  readonly disk: "kept" | "new";
}

/** EC2 keeps no more of a console. */
const MAX_CONSOLE_BYTES = 65_536;

/** The console is posted "shortly after" a change of state: some minutes, on AWS. */
const POSTED_AFTER_SECONDS = 120;

/** What instances write to their consoles. */
class Ec2Consoles {
  readonly #context: AwsContext;
  readonly #latest = new Map<string, string>();
  readonly #posted = new Map<string, string>();

  constructor(context: AwsContext) {
    this.#context = context;
  }

  /** A machine writes. */
  append(instanceId: string, text: string): void {
    const whole = Buffer.from((this.#latest.get(instanceId) ?? "") + text);
    this.#latest.set(instanceId, whole.subarray(-MAX_CONSOLE_BYTES).toString("utf8"));
  }

  /**
   * What GetConsoleOutput gives; empty when there is nothing yet.
   * @param latest what is there now, instead of what was posted after the last change of state.
   * @throws {AwsError} UnsupportedOperation for the latest of an instance that is not on Nitro.
   */
  read({ id, nitro }: Ec2Instance, latest: boolean): string {
    if (!latest) return this.#posted.get(id) ?? "";
    if (nitro) return this.#latest.get(id) ?? "";
    const text = "This instance type does not support retrieving the latest console logs.";
    throw new AwsError("UnsupportedOperation", text);
  }

  /** The instance has changed its state. */
  changed({ id, nitro }: Ec2Instance): void {
    // Nobody asks an instance on Nitro for what was posted, and a timer each would be many.
    if (nitro) return;
    this.#context.clock.in(POSTED_AFTER_SECONDS, () => {
      this.#posted.set(id, this.#latest.get(id) ?? "");
    });
  }

  forget(instanceId: string): void {
    this.#latest.delete(instanceId);
    this.#posted.delete(instanceId);
  }
}
