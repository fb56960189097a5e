import { CfnOutput, RemovalPolicy, Stack } from "aws-cdk-lib";
import {
  CfnOIDCProvider,
  ManagedPolicy,
  Policy,
  Role,
  WebIdentityPrincipal,
} from "aws-cdk-lib/aws-iam";
import { CfnDocument } from "aws-cdk-lib/aws-ssm";
import { Construct } from "constructs";
import { API_PORTS, serversGroup } from "../../core/contracts/config/cluster.ts";
import { type Config, ConfigError } from "../../core/contracts/config/index.ts";
import { GITHUB_ISSUER, type Logins, providersOf } from "../../core/contracts/config/logins.ts";
import {
  connectPolicy,
  type PipelineGrant,
  pipelineGrants,
  pipelineRole,
  SESSION_PRODUCTS,
  type SessionProduct,
  sessionDocument,
} from "../../core/contracts/logins.ts";
import type { Permissions } from "../permissions/statements.ts";
import * as may from "../permissions/statements.ts";
import { acknowledgeWildcards } from "./function-role.ts";

const AUDIENCE = "sts.amazonaws.com";

/** How people and pipelines get to the APIs at which they log in: by Session Manager, without a shell or another port. */
export class LoginAccess extends Construct {
  readonly #config: Config;

  /** @throws {ConfigError} if a team names an image repository that does not exist. */
  constructor(scope: Construct, config: Config, logins: Logins) {
    super(scope, "Logins");
    this.#config = config;
    for (const product of SESSION_PRODUCTS) this.#addDocument(product);
    if (logins.oidc) {
      const { statements, wildcards } = this.#connectTo(SESSION_PRODUCTS);
      const policy = new ManagedPolicy(this, "Connect", {
        managedPolicyName: connectPolicy(config.name),
        description: "Drover: lets people run drover connect",
        statements: [...statements],
      });
      acknowledgeWildcards(policy, wildcards);
    }
    for (const { provider, issuer } of providersOf(logins)) {
      if (provider === "oidc") continue;
      const made =
        logins[provider].createIamProvider &&
        new CfnOIDCProvider(this, provider, {
          url: issuer,
          clientIdList: [AUDIENCE],
          // IAM ignores this for certificates of public CAs. Without one it would ask the issuer now.
          thumbprintList: ["f".repeat(40)],
        });
      // The account has only this one for the issuer, so roles that are not Drover's may rely on it.
      if (made) made.applyRemovalPolicy(RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE);
      for (const grant of pipelineGrants(logins).filter((each) => each.provider === provider)) {
        const role = this.#addRole(grant, issuer);
        if (made) role.node.addDependency(made);
      }
    }
  }

  /** AWS's own document lets the caller choose the server's port. */
  #addDocument(product: SessionProduct): void {
    const portNumber = String(API_PORTS[product]);
    new CfnDocument(this, product, {
      name: sessionDocument(this.#config.name, product),
      documentType: "Session",
      updateMethod: "NewVersion",
      content: {
        schemaVersion: "1.0",
        description: `Drover: forwards a local port to port ${portNumber} of a server`,
        sessionType: "Port",
        parameters: {
          localPortNumber: { type: "String", default: portNumber, allowedPattern: "^[0-9]{1,5}$" },
        },
        properties: {
          type: "LocalPortForwarding",
          portNumber,
          localPortNumber: "{{ localPortNumber }}",
        },
      },
    });
  }

  #addRole(grant: PipelineGrant, issuer: string): Role {
    const { team, repository, branch } = grant;
    const host = issuer.replace(/^https:\/\/|\/$/g, "");
    const provider = this.#arn("iam", `oidc-provider/${host}`, "");
    const roleName = pipelineRole(this.#config.name, grant);
    const description = `Deploys ${repository} (${branch}) into namespace ${team.name}`;
    const role = new Role(this, roleName, {
      roleName,
      description,
      assumedBy: new WebIdentityPrincipal(provider, conditionsOf(grant, issuer, host)),
    });
    const { statements, wildcards } = may.combine(this.#connectTo(["nomad"]), this.#push(grant));
    const policy = new Policy(role, "Permissions", { roles: [role], statements: [...statements] });
    acknowledgeWildcards(policy, wildcards);
    new CfnOutput(role, "Arn", { value: role.roleArn, description });
    return role;
  }

  #connectTo(products: readonly SessionProduct[]): Permissions {
    const { name } = this.#config;
    const documents = products.map((each) => `document/${sessionDocument(name, each)}`);
    return may.combine(
      may.describe("autoscaling:DescribeAutoScalingGroups"),
      may.readAuthorities(this, this.#config),
      may.allow(
        ["ssm:StartSession"],
        documents.map((each) => this.#arn("ssm", each)),
      ),
      may.allow(["ssm:StartSession"], [this.#arn("ec2", "instance/*")], {
        conditions: {
          StringEquals: { "ssm:resourceTag/aws:autoscaling:groupName": serversGroup({ name }) },
          // Without this, a caller who names no document gets a shell.
          BoolIfExists: { "ssm:SessionDocumentAccessCheck": "true" },
        },
        because: "Servers come and go. The condition names their group.",
      }),
      may.allow(["ssm:ResumeSession", "ssm:TerminateSession"], [this.#arn("ssm", "session/*")], {
        conditions: {
          StringLike: { "ssm:resourceTag/aws:ssmmessages:session-id": "$" + "{aws:userid}*" },
        },
        because: "The condition limits it to the caller's own sessions.",
      }),
      may.allow(["ssmmessages:OpenDataChannel"], ["*"], {
        because: "The action has no resource. It also needs the token of a session.",
      }),
    );
  }

  #push({ team }: PipelineGrant): Permissions {
    const { name, platform } = this.#config;
    const unknown = team.images.find((each) => !platform?.images?.repositories.includes(each));
    if (unknown !== undefined) {
      throw new ConfigError(
        `cluster.logins.teams: ${team.name} has the image ${unknown}: add it to platform.images.repositories`,
      );
    }
    const repositories = team.images.map((each) => this.#arn("ecr", `repository/${name}/${each}`));
    const actions = [
      ...["BatchCheckLayerAvailability", "BatchGetImage", "GetDownloadUrlForLayer"],
      ...["InitiateLayerUpload", "UploadLayerPart", "CompleteLayerUpload", "PutImage"],
    ].map((action) => `ecr:${action}`);
    return may.combine(
      may.allow(["ecr:GetAuthorizationToken"], repositories.length > 0 ? ["*"] : [], {
        because: "The action has no resource.",
      }),
      may.allow(actions, repositories),
    );
  }

  #arn(service: string, resource: string, region?: string): string {
    return Stack.of(this).formatArn({ service, resource, region });
  }
}

/** Who may assume a pipeline's role. Everybody can get a token of the issuer for this audience. */
function conditionsOf(
  { provider, repository, branch }: PipelineGrant,
  issuer: string,
  host: string,
): Record<string, Record<string, string | string[]>> {
  const audience = { [`${host}:aud`]: AUDIENCE };
  const ref = `refs/heads/${branch}`;
  const subject =
    provider === "gitlab"
      ? `project_path:${repository}:ref_type:branch:ref:${branch}`
      : `repo:${repository}:ref:${ref}`;
  if (issuer !== GITHUB_ISSUER) return { StringEquals: { ...audience, [`${host}:sub`]: subject } };
  // Newer repositories on github.com have ids in their subject: repo:acme@1/shop@2:ref:refs/heads/main.
  const withIds = `repo:${repository.replace("/", "@*/")}@*:ref:${ref}`;
  return {
    StringEquals: { ...audience, [`${host}:repository`]: repository, [`${host}:ref`]: ref },
    StringLike: { [`${host}:sub`]: [subject, withIds] },
  };
}
