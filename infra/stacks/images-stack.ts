import { createHash } from "node:crypto";
import { CfnOutput, Duration, Stack, type StackProps, Validations } from "aws-cdk-lib";
import { SecurityGroup } from "aws-cdk-lib/aws-ec2";
import { Match, Rule } from "aws-cdk-lib/aws-events";
import { SqsQueue } from "aws-cdk-lib/aws-events-targets";
import { InstanceProfile, Role, ServicePrincipal } from "aws-cdk-lib/aws-iam";
import {
  CfnComponent,
  CfnDistributionConfiguration,
  CfnImagePipeline,
  CfnImageRecipe,
  CfnInfrastructureConfiguration,
  CfnLifecyclePolicy,
} from "aws-cdk-lib/aws-imagebuilder";
import { Queue } from "aws-cdk-lib/aws-sqs";
import { Construct } from "constructs";
import { type ClusterDeployment, imageParameter } from "../../core/contracts/config/cluster.ts";
import { type Architecture, architectureOf } from "../../core/contracts/config/pools.ts";
import { failedBuildsRule } from "../../core/contracts/names.ts";
import { addAwsPolicy, Installer } from "../constructs/installer.ts";
import { onlyOwnParameters } from "../constructs/instance-access.ts";
import type { FoundationStack } from "./foundation-stack.ts";

interface ImagesStackProps extends StackProps {
  readonly config: ClusterDeployment;
  readonly foundation: FoundationStack;
}

/** An EC2 Image Builder pipeline for each architecture of the cluster. Its images have the programs, and no configuration. */
export class ImagesStack extends Stack {
  constructor(scope: Construct, id: string, { config, foundation, ...props }: ImagesStackProps) {
    super(scope, id, props);
    const { software, vpc } = foundation;
    const { servers, pools } = config.cluster;
    const installer = new Installer(this, "Installer", {
      config,
      software,
      permissions: onlyOwnParameters(this),
    });
    addAwsPolicy(installer.role, "EC2InstanceProfileForImageBuilder");
    const builder = {
      config,
      component: installComponent(this, config.name, installer),
      profile: new InstanceProfile(this, "Profile", { role: installer.role }),
      securityGroup: new SecurityGroup(this, "Builders", { vpc, description: "Image builders" }),
      subnetId: vpc.selectSubnets().subnetIds[0],
    };
    const groups = [{ instanceTypes: [servers.instanceType] }, ...pools];
    const architectures = [...new Set(groups.map(architectureOf))];
    for (const architecture of architectures) new ImagePipeline(this, architecture, builder);
    keepFailedBuilds(this, config.name, architectures);
    const { keepDays } = config.cluster.images ?? {};
    if (keepDays) expireImages(this, config.name, keepDays);
  }
}

/** Selects a deployment's images for their expiry. A selection by recipe would miss those of earlier recipes. */
const EXPIRY_TAG = "drover:expiring-image-of";

/** Deletes old images with their snapshots, except the newest and those from which machines still start. */
function expireImages(stack: Stack, deployment: string, keepDays: number): void {
  const role = new Role(stack, "ExpiryRole", {
    assumedBy: new ServicePrincipal("imagebuilder.amazonaws.com"),
  });
  addAwsPolicy(role, "service-role/EC2ImageBuilderLifecycleExecutionPolicy");
  const age = { value: keepDays, unit: "DAYS" };
  new CfnLifecyclePolicy(stack, "Expiry", {
    name: deployment,
    executionRole: role.roleArn,
    resourceType: "AMI_IMAGE",
    resourceSelection: { tagMap: { [EXPIRY_TAG]: deployment } },
    policyDetails: [
      {
        action: { type: "DELETE", includeResources: { amis: true, snapshots: true } },
        // The newest image of each architecture has to survive a series of failed builds.
        filter: { type: "AGE", ...age, retainAtLeast: 4 },
        exclusionRules: { amis: { lastLaunched: age, tagMap: { "drover:keep": "true" } } },
      },
    ],
  });
}

/** The alarm `image-build-failed` counts the matches of this rule. The queue keeps the events, which say why. */
function keepFailedBuilds(stack: Stack, deployment: string, built: readonly Architecture[]): void {
  const name = failedBuildsRule(deployment);
  const queue = new Queue(stack, "FailedBuilds", {
    queueName: name,
    retentionPeriod: Duration.days(14),
    enforceSSL: true,
  });
  Validations.of(queue).acknowledge({
    id: "AwsSolutions::AwsSolutions-SQS3",
    reason: "Only people read it, so no message can fail.",
  });
  // An image has the name of its recipe.
  const images = `arn:${stack.partition}:imagebuilder:${stack.region}:${stack.account}:image`;
  new Rule(stack, "FailedBuild", {
    ruleName: name,
    eventPattern: {
      source: ["aws.imagebuilder"],
      detailType: ["EC2 Image Builder Image State Change"],
      resources: built.flatMap((each) => Match.prefix(`${images}/${deployment}-${each}-`)),
      detail: { state: { status: ["FAILED"] } },
    },
    targets: [new SqsQueue(queue)],
  });
}

/** Components and recipes can't be changed, so their names hold a hash of their content. */
function hashedName(scope: Construct, name: string, content: unknown): string {
  const text = JSON.stringify(Stack.of(scope).resolve(content));
  return `${name}-${createHash("sha256").update(text).digest("hex").slice(0, 12)}`;
}

function installComponent(stack: Stack, deployment: string, installer: Installer): CfnComponent {
  const phase = (name: string, commands: readonly string[]) => ({
    name,
    steps: [{ name, action: "ExecuteBash", inputs: { commands } }],
  });
  const versions = ["consul", "nomad", "vault"].map((each) => `/usr/local/bin/${each} version`);
  const data = stack.toJsonString({
    schemaVersion: "1.0",
    phases: [
      phase("build", installer.commands()),
      // This runs on an instance of the new image. An image that fails is not published.
      phase("test", ["set -e", ...versions, "systemctl start docker", "docker info"]),
    ],
  });
  const name = hashedName(stack, deployment, data);
  return new CfnComponent(stack, "Install", { name, version: "1.0.0", platform: "Linux", data });
}

interface Builder {
  readonly config: ClusterDeployment;
  readonly component: CfnComponent;
  readonly profile: InstanceProfile;
  readonly securityGroup: SecurityGroup;
  readonly subnetId: string | undefined;
}

const BUILT_ON = {
  arm64: { image: "amazon-linux-2023-arm64", instanceTypes: ["t4g.medium", "m6g.large"] },
  amd64: { image: "amazon-linux-2023-x86", instanceTypes: ["t3.medium", "m6i.large"] },
};

/** Builds an image on the newest Amazon Linux, and writes its id into a parameter. */
class ImagePipeline extends Construct {
  constructor(stack: Stack, architecture: Architecture, builder: Builder) {
    super(stack, architecture);
    const { config, component } = builder;
    const { image, instanceTypes } = BUILT_ON[architecture];
    const name = `${config.name}-${architecture}`;
    const content = {
      parentImage: `arn:${stack.partition}:imagebuilder:${stack.region}:aws:image/${image}/x.x.x`,
      components: [{ componentArn: component.attrArn }],
      blockDeviceMappings: [
        {
          deviceName: "/dev/xvda",
          ebs: { encrypted: true, volumeType: "gp3", volumeSize: 12, deleteOnTermination: true },
        },
      ],
    };
    const recipe = new CfnImageRecipe(this, "Recipe", {
      name: hashedName(this, name, [content, component.name]),
      version: "1.0.0",
      ...content,
    });
    const machine = new CfnInfrastructureConfiguration(this, "Machine", {
      name,
      instanceTypes,
      instanceProfileName: builder.profile.instanceProfileName,
      securityGroupIds: [builder.securityGroup.securityGroupId],
      subnetId: builder.subnetId,
      instanceMetadataOptions: { httpTokens: "required" },
      terminateInstanceOnFailure: true,
    });
    const parameterName = imageParameter(config.name, architecture);
    const distribution = new CfnDistributionConfiguration(this, "Distribution", {
      name,
      distributions: [
        {
          region: stack.region,
          amiDistributionConfiguration: { Name: `${name}-{{ imagebuilder:buildDate }}` },
          ssmParameterConfigurations: [{ parameterName, dataType: "aws:ec2:image" }],
        },
      ],
    });
    const pipeline = new CfnImagePipeline(this, "Pipeline", {
      name,
      imageRecipeArn: recipe.attrArn,
      infrastructureConfigurationArn: machine.attrArn,
      distributionConfigurationArn: distribution.attrArn,
      ...(config.cluster.images?.keepDays && { imageTags: { [EXPIRY_TAG]: config.name } }),
      schedule: {
        scheduleExpression: config.cluster.images?.schedule,
        pipelineExecutionStartCondition: "EXPRESSION_MATCH_ONLY",
      },
    });
    new CfnOutput(stack, `BuildNow${architecture}`, {
      value: `aws imagebuilder start-image-pipeline-execution --image-pipeline-arn ${pipeline.attrArn}`,
    });
  }
}
