import { copyFileSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { CfnOutput, Stack, Stage, Validations } from "aws-cdk-lib";
import { UserData } from "aws-cdk-lib/aws-ec2";
import { ManagedPolicy, Policy, Role, type RoleProps, ServicePrincipal } from "aws-cdk-lib/aws-iam";
import type { IBucket } from "aws-cdk-lib/aws-s3";
import { Asset } from "aws-cdk-lib/aws-s3-assets";
import { StringParameter } from "aws-cdk-lib/aws-ssm";
import { Construct } from "constructs";
import {
  archivesOf,
  checksumsOf,
  type Installing,
  softwareParameters,
} from "../machines/software.ts";
import { allow, combine, type Permissions } from "../permissions/statements.ts";
import { acknowledgeWildcards } from "./function-role.ts";

const REPOSITORY = join(import.meta.dirname, "..", "..");
/** The install script, and the files that it needs beside it. */
const FILES = [
  "infra/machines/certificate.sh",
  "infra/machines/export-journal.sh",
  "infra/machines/install-client.sh",
  "infra/machines/mount-volumes.sh",
  "infra/machines/mount-kept-volumes.sh",
  "infra/machines/stand-by.sh",
  "infra/machines/watch-kept-volumes.sh",
  "infra/machines/prepare-client.sh",
  "infra/machines/report-exit.sh",
  "infra/machines/install.sh",
  "infra/machines/report-reserved.sh",
  "infra/machines/user-data.sh",
  "infra/machines/watch-servers.sh",
  "infra/machines/remove-images.sh",
  "infra/machines/report-disk.sh",
  "infra/machines/drover-join.service",
];

interface InstallerProps {
  readonly config: Installing;
  /** Undefined for machines that bring their own programs. */
  readonly software: IBucket | undefined;
  /** @default one for EC2 */
  readonly role?: RoleProps;
  /** More files for the script, by name. */
  readonly files?: Readonly<Record<string, string>>;
  /** What the machine may do, beside installing. */
  readonly permissions?: Permissions;
}

/** The install script in S3, and the role of the machines that run it: new instances, or those that build an image. */
export class Installer extends Construct {
  readonly role: Role;
  readonly files: Asset;
  /** The parameter with the name of the software bucket. */
  readonly #bucketParameter: string | undefined;

  constructor(scope: Construct, id: string, props: InstallerProps) {
    super(scope, id);
    this.#bucketParameter =
      props.software && softwareParameters(props.config.name, archivesOf(props.config)).bucket;
    this.files = new Asset(this, "Files", { path: this.#writeFiles(props) });
    this.role = new Role(
      this,
      "Role",
      props.role ?? { assumedBy: new ServicePrincipal("ec2.amazonaws.com") },
    );
    addAwsPolicy(this.role, "AmazonSSMManagedInstanceCore");
    const downloads = [
      this.files.bucket.arnForObjects(this.files.s3ObjectKey),
      ...archivesOf(props.config).flatMap(({ file }) => props.software?.arnForObjects(file) ?? []),
    ];
    const { statements, wildcards } = combine(
      allow(["s3:GetObject"], downloads),
      ...(props.permissions ? [props.permissions] : []),
    );
    const policy = new Policy(this, "Permissions", {
      statements: [...statements],
      roles: [this.role],
    });
    acknowledgeWildcards(policy, wildcards);
    if (props.software) requireSoftware(Stack.of(this), props.config);
  }

  /** Shell commands that download the script and run it with some more arguments. */
  commands(...args: readonly string[]): string[] {
    // Not the bucket's own name: that is an `Fn::GetStackOutput`, which can't stand in the `Fn::Base64` of user data.
    const bucket =
      this.#bucketParameter && StringParameter.valueForStringParameter(this, this.#bucketParameter);
    return [
      "set -euo pipefail",
      `export AWS_REGION=${Stack.of(this).region}`,
      'cd "$(mktemp --directory)"',
      `aws s3 cp --only-show-errors ${this.files.s3ObjectUrl} files.zip`,
      "python3 -m zipfile --extract files.zip .",
      ["bash install.sh", bucket, ...args].join(" "),
    ];
  }

  /**
   * User data that has systemd run the script until it has succeeded once. User data itself has a single attempt, which
   * a new role, a lock of dnf or the stop for a warm pool can break.
   */
  userData(...args: readonly string[]): UserData {
    return UserData.custom(`#!/bin/bash
set -eu
cat >/usr/local/sbin/drover-install <<'EOF'
${this.commands(...args).join("\n")}
systemctl disable drover-install
EOF
cat >/etc/systemd/system/drover-install.service <<'EOF'
[Unit]
Description=Installs the software of the cluster
Wants=network-online.target
After=network-online.target

[Service]
ExecStart=/bin/bash /usr/local/sbin/drover-install
Restart=on-failure
RestartSec=15
StandardOutput=journal+console

[Install]
WantedBy=multi-user.target
EOF
systemctl enable --now --no-block drover-install
`);
  }

  #writeFiles({ config, files = {} }: InstallerProps): string {
    const folder = join(Stage.of(this)?.outdir ?? "", "machines", this.node.path);
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { recursive: true });
    for (const file of FILES) copyFileSync(join(REPOSITORY, file), join(folder, basename(file)));
    writeFileSync(join(folder, "software.sha256"), checksumsOf(config));
    for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
    return folder;
  }
}

/**
 * Has CloudFormation refuse the stack, before it changes anything, until the bucket has the pinned versions. Otherwise
 * an upgrade would succeed, and every instance that is launched later would fail.
 */
function requireSoftware(stack: Stack, config: Installing): void {
  if (stack.node.tryFindChild("Software")) return;
  const archives = archivesOf(config);
  const value = archives.map(({ file }) => file).join(" ");
  new CfnOutput(stack, "Software", { value, description: "What new machines install" });
  // It is enough that the parameter has to exist. A rule could not compare it: rules see only its name.
  const { copied } = softwareParameters(config.name, archives);
  new CfnOutput(stack, "SoftwareCopiedTo", {
    value: StringParameter.valueForStringParameter(stack, copied),
  });
}

/** Gives a role a policy that AWS manages. */
export function addAwsPolicy(role: Role, name: string): void {
  role.addManagedPolicy(ManagedPolicy.fromAwsManagedPolicyName(name));
  Validations.of(role).acknowledge({
    id: `AwsSolutions::AwsSolutions-IAM4[Policy::arn:<AWS::Partition>:iam::aws:policy/${name}]`,
    reason: "AWS keeps this policy up to date with what its agent or service needs.",
  });
}
