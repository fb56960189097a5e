import { RemovalPolicy, Validations } from "aws-cdk-lib";
import {
  AnyPrincipal,
  CfnOIDCProvider,
  Effect,
  Policy,
  PolicyStatement,
  Role,
  ServicePrincipal,
  WebIdentityPrincipal,
} from "aws-cdk-lib/aws-iam";
import { BlockPublicAccess, Bucket } from "aws-cdk-lib/aws-s3";
import { Construct } from "constructs";
import { type Config, ConfigError } from "../../core/contracts/config/index.ts";
import {
  ISSUER_DOCUMENTS,
  issuerBucketName,
  issuerOf,
  type JobRole,
} from "../../core/contracts/config/platform-parts.ts";
import { acknowledgeWildcards } from "../constructs/function-role.ts";
import { addNamedPolicies } from "../constructs/owners-policies.ts";
import { allow, combine, type Permissions } from "../permissions/statements.ts";
import type { Platform } from "./platform.ts";

const AUDIENCE = "sts.amazonaws.com";
const ROLE_NAME_CHARACTERS = 64;

/** Lets Nomad jobs assume IAM roles with their workload identity, and creates the roles of `platform.jobRoles`. */
export class JobRoles extends Construct {
  readonly #config: Config;
  readonly #provider: CfnOIDCProvider;

  /** @param publisherArn the role of the function that copies the keys from Nomad. */
  constructor(platform: Platform, publisherArn: string) {
    super(platform, "JobRoles");
    const { config } = platform;
    this.#config = config;
    this.#provider = new CfnOIDCProvider(this, "Provider", {
      url: issuerOf(config),
      clientIdList: [AUDIENCE],
      // IAM ignores this for certificates of public CAs. Without one it would ask the issuer, which is still empty.
      thumbprintList: ["f".repeat(40)],
    });
    // Whoever owns the bucket can assume every role. IAM trusts its URL only once it is ours.
    this.#provider.node.addDependency(this.#createBucket(publisherArn));
    platform.output("OidcIssuer", issuerOf(config), "The oidc_issuer of Nomad's servers");
    for (const entry of config.platform?.jobRoles ?? []) this.#addConfigured(entry);
  }

  /**
   * Creates the role `NAME.NAMESPACE.JOB`, which only that job can assume, with its identity `aws`.
   * @throws {ConfigError} if the name is too long for IAM.
   */
  add(
    { namespace, job, group = "*", task = "*", policyArns }: Omit<JobRole, "allow">,
    { statements, wildcards }: Permissions,
  ): Role {
    const { name, nomad } = this.#config;
    const roleName = `${name}.${namespace}.${job}`;
    if (roleName.length > ROLE_NAME_CHARACTERS) {
      throw new ConfigError(
        `platform.jobRoles: the role name ${roleName} has more than ${ROLE_NAME_CHARACTERS} characters: shorten the job's name`,
      );
    }
    const issuer = issuerOf(this.#config).replace("https://", "");
    const subject = [nomad.region ?? "global", namespace, job, group, task, "aws"].join(":");
    const role = new Role(this, `${namespace}.${job}`, {
      roleName,
      description: `For the Nomad job ${job} in namespace ${namespace}`,
      assumedBy: new WebIdentityPrincipal(this.#provider.attrArn, {
        // Every job can choose its audience. Only the subject says which job it is.
        StringEquals: { [`${issuer}:aud`]: AUDIENCE },
        StringLike: { [`${issuer}:sub`]: subject },
      }),
    });
    addNamedPolicies(role, policyArns);
    if (statements.length > 0) {
      const policy = new Policy(role, "Permissions", {
        statements: [...statements],
        roles: [role],
      });
      acknowledgeWildcards(policy, wildcards);
    }
    return role;
  }

  #addConfigured(entry: JobRole): void {
    const because = "The configuration asks for it.";
    const each = entry.allow.map(({ actions, resources }) =>
      allow(actions, resources, { because }),
    );
    const actions = entry.allow.flatMap(({ actions }) => actions);
    const wildcards = Object.fromEntries(actions.map((action) => [`Action::${action}`, because]));
    this.add(entry, combine(...each, { statements: [], wildcards }));
  }

  /** Holds two public documents. With an issuer of the user's own, only the account's CloudFront reads them. */
  #createBucket(publisherArn: string): Bucket {
    const isPrivate = this.#config.platform?.issuer !== undefined;
    const bucket = new Bucket(this, "Issuer", {
      bucketName: issuerBucketName(this.#config),
      blockPublicAccess: isPrivate
        ? BlockPublicAccess.BLOCK_ALL
        : BlockPublicAccess.BLOCK_ACLS_ONLY,
      enforceSSL: true,
      // Anybody could take the name of a deleted bucket, and other accounts may still trust it.
      removalPolicy: RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
    });
    bucket.addToResourcePolicy(
      new PolicyStatement({
        actions: ["s3:GetObject"],
        resources: Object.values(ISSUER_DOCUMENTS).map((key) => bucket.arnForObjects(key)),
        principals: [
          isPrivate ? new ServicePrincipal("cloudfront.amazonaws.com") : new AnyPrincipal(),
        ],
        ...(isPrivate && {
          conditions: { StringEquals: { "aws:SourceAccount": this.#config.account } },
        }),
      }),
    );
    // Many roles may write to all buckets of an account. None of them may add a signing key.
    bucket.addToResourcePolicy(
      new PolicyStatement({
        effect: Effect.DENY,
        actions: ["s3:PutObject", "s3:ReplicateObject"],
        resources: [bucket.arnForObjects("*")],
        principals: [new AnyPrincipal()],
        conditions: { ArnNotEquals: { "aws:PrincipalArn": publisherArn } },
      }),
    );
    const reason = "It holds only public keys, which IAM fetches without credentials.";
    Validations.of(bucket).acknowledge(
      { id: "AwsSolutions::AwsSolutions-S1", reason },
      { id: "AwsSolutions::AwsSolutions-S2", reason },
    );
    return bucket;
  }
}
