import { GROUP_TAG } from "../../core/clients/aws/ec2.ts";
import { INSTANCE_TAG_KEY } from "../../core/contracts/stored/introduction.ts";
import type { ModelClock } from "../clock.ts";
import type { AutoScalingTimings } from "./auto-scaling/lifecycle-hooks.ts";
import { AutoScalingModel } from "./auto-scaling/model.ts";
import { CloudMapModel } from "./cloud-map.ts";
import { type AwsContext, AwsError, arn, Faults, Sequence } from "./context.ts";
import type { Ec2Timings } from "./ec2/instances.ts";
import { Ec2Model } from "./ec2/model.ts";
import { Health } from "./ec2/scheduled-events.ts";
import { EventBridgeModel } from "./event-bridge.ts";
import { KmsModel } from "./kms.ts";
import { LambdaModel } from "./lambda.ts";
import { type Parameter, ParameterStore, type WriteRate } from "./parameter-store.ts";
import { ManagedNodes, RunCommand } from "./run-command.ts";
import { SecretsManagerModel } from "./secrets-manager.ts";
import { SiteNetwork } from "./site-network.ts";
import { SqsModel } from "./sqs.ts";

export interface AwsModelSettings {
  readonly clock: ModelClock;
  /** @default "111111111111" */
  readonly account?: string;
  /** @default "eu-central-1" */
  readonly region?: string;
  readonly ec2?: Partial<Ec2Timings>;
  readonly autoScaling?: Partial<AutoScalingTimings>;
  /** How many parameters may be written; `PUT_PARAMETER_RATE` is AWS's. @default any number */
  readonly parameterWrites?: WriteRate;
  /** What made-up ids count on from: two models with the same number give the same ids. @default 0 */
  readonly idsFrom?: number;
}

/** One AWS account in one region, in memory. */
export class AwsModel {
  readonly clock: ModelClock;
  readonly account: string;
  readonly region: string;
  readonly faults = new Faults();
  readonly sqs: SqsModel;
  readonly eventBridge: EventBridgeModel;
  readonly kms = new KmsModel();
  readonly siteNetwork = new SiteNetwork();
  readonly lambda = new LambdaModel();
  /** The versions of the objects in S3, the newest first. */
  readonly objects: {
    Key: string;
    VersionId: string;
    LastModified: Date;
    content: Buffer;
    Metadata?: Record<string, string> | undefined;
  }[] = [];
  /** The subscriptions of SNS topics, by the topic's ARN. */
  readonly topics = new Map<string, { SubscriptionArn: string; Endpoint: string }[]>();
  /** The KMS keys of the encrypted ones. */
  readonly topicKeys = new Map<string, string>();
  /** What the subscribers of those topics have received. */
  readonly mails: { at: Date; to: string; subject: string; text: string }[] = [];
  /** AWS Health. */
  readonly health: Health;
  readonly cloudMap: CloudMapModel;
  readonly ec2: Ec2Model;
  readonly autoScaling: AutoScalingModel;
  readonly secrets: SecretsManagerModel;
  /** Systems Manager's Parameter Store. */
  readonly parameters: ParameterStore;
  /** Systems Manager's machines: those with its agent. */
  readonly managedNodes: ManagedNodes;
  /** Systems Manager's Run Command. */
  readonly runCommand: RunCommand;
  /** The account as the next read shows it. `delayReads` makes that an earlier state. */
  asRead: () => AwsModel = () => this;

  constructor(settings: AwsModelSettings) {
    this.clock = settings.clock;
    this.account = settings.account ?? "111111111111";
    this.region = settings.region ?? "eu-central-1";
    const context: AwsContext = {
      clock: this.clock,
      account: this.account,
      region: this.region,
      ids: new Sequence(settings.idsFrom),
      faults: this.faults,
      announce: (announcement) => this.eventBridge.emit(announcement),
      sendTo: (queueArn, body) => {
        const queue = this.sqs.queues().find((each) => each.arn === queueArn);
        queue?.send(JSON.stringify(body));
      },
    };
    this.sqs = new SqsModel(context);
    this.eventBridge = new EventBridgeModel(context);
    this.cloudMap = new CloudMapModel(this.clock);
    this.health = new Health(context);
    this.ec2 = new Ec2Model(context, this.health, settings.ec2);
    this.secrets = new SecretsManagerModel(context);
    this.parameters = new ParameterStore(context, settings.parameterWrites);
    this.managedNodes = new ManagedNodes(context);
    this.ec2.onStateChange(({ id, state }) => {
      if (state !== "pending" && state !== "running") this.managedNodes.stopAgent(id);
    });
    this.runCommand = new RunCommand(context, this.managedNodes, (id) => this.#canBeCommanded(id));
    this.autoScaling = new AutoScalingModel(context, this.ec2, settings.autoScaling);
  }

  /**
   * Parameter Store as an instance's role may use it: a policy with the condition
   * `ssm:resourceTag/drover:instance` = `${ec2:SourceInstanceARN}`. A parameter that is not there has no
   * tag, so it is denied and not "not found". Both methods throw an `AwsError` AccessDeniedException.
   */
  roleOf(instanceId: string) {
    const source = instanceId.startsWith("mi-")
      ? arn(this, "ssm", `managed-instance/${instanceId}`)
      : arn(this, "ec2", `instance/${instanceId}`);
    const own = (name: string, action: string, { parameters }: AwsModel = this): Parameter => {
      const parameter = parameters.find(name);
      const tag = parameter?.tags.get(INSTANCE_TAG_KEY);
      if (parameter && tag === source) return parameter;
      const text = `${instanceId} is not authorized to perform: ${action} on resource: ${name}`;
      throw new AwsError("AccessDeniedException", text);
    };
    return {
      /** GetParameter with decryption. */
      read: (name: string): string => own(name, "ssm:GetParameter", this.asRead()).value,
      /** PutParameter with `Overwrite`. */
      overwrite: (name: string, value: string): void => {
        own(name, "ssm:PutParameter");
        const by = `arn:aws:sts::${this.account}:assumed-role/${this.#roleName(instanceId)}/${instanceId}`;
        this.parameters.put({ name, value, overwrite: true, by });
      },
    };
  }

  /** What CloudFormation calls the role of a group `<deployment>-<pool>`. The pool's name must have no hyphen. */
  #roleName(instanceId: string): string {
    const ofActivation = this.managedNodes.find(instanceId)?.role;
    if (ofActivation) return ofActivation;
    const group = this.ec2.find(instanceId)?.tags[GROUP_TAG] ?? "";
    const [, deployment, pool] = /^(.+)-(\w+)$/.exec(group) ?? [];
    if (!pool) return "machine";
    const place = pool === "servers" ? "servers-Servers" : `pools-${pool}`;
    return `${deployment}-${place}InstallerRole0A1B2C3D-a1B2c3D4e5F6`;
  }

  /** Systems Manager takes no command for an instance that ends. */
  #canBeCommanded(id: string): boolean {
    if (!this.managedNodes.find(id)) return false;
    const state = this.ec2.find(id)?.state;
    return (
      id.startsWith("mi-") || (state !== undefined && !/^(shutting-down|terminated)$/.test(state))
    );
  }
}
