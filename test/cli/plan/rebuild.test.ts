import { KMSClient } from "@aws-sdk/client-kms";
import { describe, expect, it, vi } from "vitest";
import { readDeployed } from "../../../cli/plan/deployed.ts";
import { makePlan } from "../../../cli/plan/plan.ts";
import { set, shop } from "./shop.ts";

const arnOf = (service: string, id: string) => `arn:aws:${service}:eu-central-1:123456789012:${id}`;
const [SEAL, CA, LATER, FOREIGN] = ["seal", "ca", "later", "foreign"].map((id) =>
  arnOf("kms", `key/${id}`),
);
const ELSEWHERE = SEAL.replace("123456789012", "210987654321");
const EARLIER = arnOf("kms", "key/earlier");
const FILES = arnOf("elasticfilesystem", "file-system/fs-1");
const sealKey = (name: string, created: string) => ({
  Description: `Unseals Vault and encrypts Nomad's keyring in ${name}: without it their data is lost`,
  CreationDate: new Date(created),
});
const KEYS = {
  [SEAL]: sealKey("shop", "2026-01-01"),
  [ELSEWHERE]: sealKey("shop", "2026-01-01"),
  [EARLIER]: sealKey("shop", "2025-12-31"),
  [LATER]: sealKey("shop", "2026-03-01"),
  [FOREIGN]: sealKey("shop-2", "2026-01-01"),
  [CA]: { ...sealKey("shop", "2026-01-01"), Description: "Signs the certificates" },
};
const REBUILD = { "cluster.sealKeyArn": SEAL };

const stack = (id: string, resources = {}) => ({
  id,
  name: id,
  resources,
  outputs: [],
  parameters: [],
  lookupRole: "lookup",
});
const retained = (type: string, Properties = {}) => ({
  Type: `AWS::${type}`,
  DeletionPolicy: "Retain",
  Properties,
});
const STACKS = [
  stack("Foundation"),
  stack("Automation"),
  stack("Backup", { Bucket: retained("S3::Bucket", { BucketName: "snapshots" }) }),
  stack("Platform", {
    Files: retained("EFS::FileSystem"),
    Logs: retained("S3::Bucket", { BucketName: "logs" }),
  }),
];
const fail = (name: string) => Promise.reject(Object.assign(new Error(name), { name }));

/** Plans a file in the account of a destroyed cluster. @param lacks matches the names of what is gone. */
async function plan(
  fields = {},
  { lacks = /^$/, KeyState = "Enabled", allows = (_key, _call) => true, ...others } = {},
) {
  const tagged = [
    SEAL,
    CA,
    LATER,
    FILES,
    "arn:aws:s3:::snapshots",
    "arn:aws:s3:::logs",
    arnOf("secretsmanager", "secret:app/token-AbC123"),
  ];
  const answers = {
    DescribeStacks: () => ({}),
    DescribeLogGroups: () => ({}),
    GetResources: () => ({
      ResourceTagMappingList: tagged.map((ResourceARN) => ({ ResourceARN })),
    }),
    DescribeKey: ({ KeyId }) =>
      KEYS[KeyId] ? { KeyMetadata: { ...KEYS[KeyId], KeyState } } : fail("NotFoundException"),
    DescribeSecret: ({ SecretId }) =>
      lacks.test(SecretId)
        ? fail("ResourceNotFoundException")
        : { CreatedDate: new Date("2026-01-02") },
    ListObjectVersions: ({ Prefix: Key }) => ({
      Versions: lacks.test(Key)
        ? []
        : [{ Key, VersionId: "1", LastModified: new Date("2026-02-01") }],
    }),
    ListOpenIDConnectProviders: () => ({
      OpenIDConnectProviderList: [
        { Arn: "arn:aws:iam::123456789012:oidc-provider/token.actions.githubusercontent.com" },
      ],
    }),
    AssumeRole: ({ RoleArn }) => ({ Credentials: { AccessKeyId: RoleArn } }),
    ...others,
  };
  // The base class of all clients.
  vi.spyOn(Object.getPrototypeOf(KMSClient.prototype), "send").mockImplementation(
    async function (command) {
      const call = command.constructor.name.replace("Command", "");
      const { accessKeyId } = await this.config.credentials();
      return allows(accessKeyId, call) ? answers[call](command.input) : fail("AccessDenied");
    },
  );
  const config = shop(set(fields));
  return makePlan(await readDeployed({ config }, STACKS), { config, stacks: STACKS });
}

const only = (verdict: string, effect: RegExp | string, path = "cluster.sealKeyArn") => [
  expect.objectContaining({ path, verdict, effect: expect.stringMatching(effect) }),
];
const DENIED = { allows: (_key, call) => call !== "DescribeKey" };

describe("a new seal key", () => {
  it.each([
    ["all data", {}],
    ["only the secrets", { lacks: /snap/ }],
    ["only the snapshots", { lacks: /cluster/ }],
    [
      "data that only the lookup role sees",
      { allows: (key, call) => key === "lookup" || call !== "DescribeSecret" },
    ],
  ])("is refused beside %s, with the key and both ways on", async (_name, account) => {
    expect((await plan({}, account)).changes).toEqual(
      only("refused", `cluster.sealKeyArn to ${SEAL}.*--delete-data`),
    );
  });

  it("is made once the data is deleted, whatever keys are left", async () => {
    const account = {
      ListObjectVersions: () => fail("NoSuchBucket"),
      DescribeSecret: () => ({ DeletedDate: new Date() }),
    };
    expect(await plan({}, account)).toMatchObject({ changes: [], retained: [] });
  });

  it("gets a warning after a denial, and no plan in an outage", async () => {
    expect((await plan({}, DENIED)).changes).toEqual(only("warning", "AccessDenied"));
    await expect(plan({}, { ListObjectVersions: () => fail("InternalError") })).rejects.toThrow(
      "InternalError",
    );
  });
});

describe("a rebuild", () => {
  it("takes over what was retained, with an import only where a name is not enough", async () => {
    const { verdict, changes, retained } = await plan(REBUILD);
    expect(verdict).toBe("warning");
    expect(changes.map(({ path }) => path)).toEqual([
      "cluster.sealKeyArn",
      "Backup/Bucket",
      "Platform/Files",
      "Platform/Logs",
    ]);
    expect(retained.map(({ identifier }) => identifier)).toEqual([
      { FileSystemId: "fs-1" },
      { BucketName: "logs" },
    ]);
  });

  it("whose stack Automation has failed before its functions still imports", async () => {
    const { retained } = await plan(REBUILD, {
      DescribeStacks: ({ StackName }) =>
        StackName === "Automation" ? { Stacks: [{ StackStatus: "CREATE_FAILED" }] } : {},
      GetTemplate: () => ({ TemplateBody: "Resources: {}" }),
      GetFunction: () => fail("ResourceNotFoundException"),
    });
    expect(retained).toMatchObject([{ logicalId: "Files" }, { logicalId: "Logs" }]);
  });

  it("creates no file system or volume unless it has looked for the retained one", () => {
    const config = shop(set(REBUILD));
    const stacks = [...STACKS, stack("Pools", { Disk: retained("EC2::Volume", { Tags: [] }) })];
    const refusals = (deployed) =>
      makePlan({ stacks: [], facts: {}, ...deployed }, { config, stacks }).changes.flatMap(
        ({ verdict, path }) => (verdict === "refused" ? path : []),
      );
    const begun = { config, stacks: [{ ...stack("Foundation"), status: "CREATE_COMPLETE" }] };
    expect(refusals({ unread: "denied" })).toEqual(["Platform/Files", "Pools/Disk"]);
    expect(refusals({ ...begun, facts: { keptVolumes: [] } })).toEqual(["Platform/Files"]);
    expect(refusals({ ...begun, facts: { tagged: [] } })).toEqual(["Pools/Disk"]);
    expect(refusals({ unread: "denied", stacks })).toEqual([]);
    expect(refusals({})).toEqual([]);
  });

  it("that was interrupted after Automation still imports into its new stacks", () => {
    const config = shop(set(REBUILD));
    const deployed = { config, stacks: [stack("Foundation")], facts: { tagged: [FILES] } };
    expect(makePlan(deployed, { config, stacks: STACKS }).retained).toMatchObject([
      { logicalId: "Files" },
    ]);
  });

  it.each([CA, FOREIGN, EARLIER, LATER, `${SEAL}0`, ELSEWHERE])(
    "refuses the key %s, and names the right one",
    async (arn) => {
      expect((await plan({ "cluster.sealKeyArn": arn })).changes).toEqual(
        only("refused", `not the key.* to ${SEAL} \\([^(]+$`),
      );
    },
  );

  it.each([
    [
      "run: aws kms cancel-key-deletion .* && aws kms enable-key",
      { KeyState: "PendingDeletion", lacks: /./ },
    ],
    ["run: aws kms enable-key", { KeyState: "Disabled" }],
    ["lacks a snapshot of Nomad", { lacks: /nomad.snap/ }],
    ["lacks the secret shop/cluster/vault-keys", { lacks: /vault-keys/ }],
    ["administrator's credentials", DENIED],
  ])("is refused with: %s", async (text, account) => {
    expect((await plan(REBUILD, account)).changes).toEqual(only("refused", text));
  });

  it("refuses to create a retained secret or IAM provider again", async () => {
    const { changes } = await plan({
      ...REBUILD,
      "rotate.of": ["token", "new"].map((name) => ({
        name,
        kind: "vault-token",
        role: "app",
        secret: `app/${name}`,
        make: { operators: ["arn:aws:iam::123456789012:role/operators"] },
      })),
      "cluster.logins.teams": [
        {
          name: "web",
          pipelines: [{ provider: "github", repository: "shop/web", branch: "main" }],
        },
      ],
    });
    expect(changes.filter(({ verdict }) => verdict === "refused").map(({ path }) => path)).toEqual([
      "rotate.of.token.make",
      "cluster.logins.github.createIamProvider",
    ]);
  });
});

it.each([
  [undefined, SEAL, true],
  [SEAL, undefined, true],
  [SEAL, LATER, true],
  [SEAL, SEAL, false],
  [undefined, undefined, false],
])("a deployed sealKeyArn %s → %s is refused: %s", (from, to, isRefused) => {
  const [before, config] = [from, to].map((arn) => shop(set({ "cluster.sealKeyArn": arn })));
  const TargetKeyId = from ?? { "Fn::GetAtt": ["SealKey", "Arn"] };
  const stacks = [
    stack("Foundation", {
      Alias: retained("KMS::Alias", { AliasName: "alias/shop-seal", TargetKeyId }),
    }),
  ];
  for (const known of [{ config: before }, { unread: "denied" }, {}])
    expect(
      makePlan({ ...known, stacks, facts: {} }, { config, stacks }).verdict === "refused",
    ).toBe(isRefused);
});
