import { rmSync } from "node:fs";
import { describe, expect, it } from "vitest";
import cdk from "../../../cdk.json" with { type: "json" };
import { isEmpty, readAssembledConfig, readStacks } from "../../../cli/deploy/assembly.ts";
import { stepsOf } from "../../../cli/deploy/order.ts";
import { makePlan } from "../../../cli/plan/plan.ts";
import { isRetained, STATEFUL, statefulKindOf } from "../../../cli/plan/resources.ts";
import { checkWritten } from "../../../core/contracts/config/file.ts";
import { keptVolumeKey } from "../../../core/contracts/config/volumes.ts";
import { buildApp } from "../../../infra/build-app.ts";
import { RENAME, release, set, shop, sizes, withKept } from "../../cli/plan/shop.ts";
import { lightApp, standInCode } from "../../helpers/cdk.ts";

const synthesized = new Map();

function revisionOf(config) {
  const key = JSON.stringify(config);
  if (synthesized.has(key)) return synthesized.get(key);
  const app = lightApp(cdk.context);
  buildApp(app, config, { code: standInCode });
  const { directory } = app.synth({ skipValidation: true });
  const stacks = readStacks(directory, config)
    .filter((stack) => stack.id !== "Images" || !isEmpty(stack))
    .map((stack) => ({ ...stack, arn: `stack/${stack.name}/1234` }));
  synthesized.set(key, { config: readAssembledConfig(directory), stacks });
  rmSync(directory, { recursive: true });
  return synthesized.get(key);
}

const edited = (fields = {}) => revisionOf(shop(set(fields)));

/** @returns also the titles of the steps from the stack Automation on, without the stacks' names. */
function planOf(before, after, facts = {}, roll = false) {
  const plan = makePlan({ ...before, facts: { sizes: sizes(), ...facts } }, after);
  const { written } = plan.transition ?? {};
  const first = written
    ? revisionOf(checkWritten(JSON.parse(JSON.stringify(written)), "transition", "."))
    : after;
  const route = { deployed: before.stacks, first: first.stacks, wanted: after.stacks };
  const steps = stepsOf({ config: after.config, roll }, plan, route)
    .map(({ title }) => title.replace(/ \(.*|, if .*/, ""))
    .filter((title) => !/Bootstrap|Check|Network|Foundation|software|Backup/.test(title));
  return { ...plan, steps };
}

describe("the plan", () => {
  it("of a renamed pool drains it between the additions and the removals", () => {
    expect(planOf(edited(), edited(RENAME))).toMatchObject({
      verdict: "warning",
      rolls: [],
      steps: [
        ...["Automation", "Platform", "Servers", "Pools"].map((id) => `Deploy ${id}`),
        "Drain and terminate the nodes of shop-default",
        "Finish the removal in Pools",
        "Finish the removal in Automation",
      ],
    });
  });

  it("without the platform detaches its policies and removes its jobs before their function goes", () => {
    const { verdict, steps, cost } = planOf(edited(), edited({ platform: undefined }));
    expect([verdict, cost.after < cost.before]).toEqual(["confirm", true]);
    expect(steps).toEqual([
      ...["Automation", "Servers", "Pools"].map((id) => `Deploy ${id}`),
      "Empty Platform",
      "Wait until the platform's jobs are removed",
      "Finish the removal in Automation",
    ]);
  });

  it("a pool that returns gets its retained volume, and no other", () => {
    const after = edited(withKept());
    const pool = after.config.cluster.pools.at(-1);
    const keptVolumes = [
      { id: "vol-1", key: keptVolumeKey(pool, pool.volumes[0]) },
      { id: "vol-2", key: keptVolumeKey({ ...pool, zone: "b" }, pool.volumes[0]) },
    ];
    const { retained, steps, cost } = planOf(edited(), after, { keptVolumes });
    expect(retained).toMatchObject([{ stack: "Pools", identifier: { VolumeId: "vol-1" } }]);
    expect(steps.indexOf("Import the retained resources of Pools")).toBe(
      steps.indexOf("Deploy Pools") - 1,
    );
    expect(cost.after).toBeGreaterThan(cost.before);
  });

  describe("with the platform again", () => {
    const at = "eu-central-1:123456789012";
    const tagged = [
      `arn:aws:elasticfilesystem:${at}:file-system/fs-1`,
      `arn:aws:aps:${at}:workspace/ws-1`,
      `arn:aws:ecr:${at}:repository/shop/web`,
      `arn:aws:ecr:${at}:repository/shop/unused`,
      `arn:aws:logs:${at}:log-group:/drover/shop/jobs`,
      `arn:aws:backup:${at}:backup-vault:drover-ebs-1234`,
      `arn:aws:backup:${at}:backup-vault:drover-ebs-of-an-earlier-stack`,
    ];
    const again = (arns) => planOf(edited({ platform: undefined }), edited(), { tagged: arns });

    it("imports what has the deployment's tag, and nothing else", () => {
      const { verdict, retained, steps } = again(tagged);
      expect(retained.map(({ identifier }) => identifier)).toEqual([
        { Arn: tagged[1] },
        { LogGroupName: "/drover/shop/jobs" },
        { RepositoryName: "shop/web" },
        { BackupVaultName: "drover-ebs-1234" },
        { FileSystemId: "fs-1" },
      ]);
      expect([verdict, ...steps.slice(1, 3)]).toEqual([
        "warning",
        "Import the retained resources of Platform",
        "Deploy Platform",
      ]);
    });

    it("does not guess between two file systems", () => {
      expect(again([...tagged, `${tagged[0]}2`]).verdict).toBe("refused");
    });
  });

  it("of an upgrade rolls the servers before the pools get the version, also after an interruption", () => {
    const [old, upgraded] = [edited(), edited({ "cluster.software.nomad": release("2.2.0") })];
    const expected = [
      "Take snapshots of the servers",
      ...["Automation", "Platform", "Servers"].map((id) => `Deploy ${id}`),
      "Roll shop-servers",
      "Deploy Pools",
      ...["default", "ingress", "data", "db"].map((pool) => `Roll shop-${pool}`),
    ];
    expect(planOf(old, upgraded, {}, true).steps).toEqual(expected);
    const running = { servers: [{ nomad: "2.1.0" }, { nomad: "2.2.0" }] };
    expect(planOf({ ...upgraded, stacks: old.stacks }, upgraded, { running }, true).steps).toEqual(
      expected.slice(1),
    );
    expect(planOf(upgraded, upgraded, { running }).isUpgrade).toBe(false);
  });

  it("still has a lower maximum after a failure between the functions and the groups", () => {
    const { stacks } = edited();
    const lowered = { config: shop(set({ "cluster.pools.default.maxSize": 5 })), stacks };
    expect(planOf(lowered, lowered).changes).toMatchObject([
      { edit: "30 → 5", verdict: "confirm" },
    ]);
  });

  it.each([
    ["platform.storage", undefined],
    ["platform.storage.efs", false],
    ["platform.storage.pool", "db"],
  ])(
    "still checks the claims for %s after a failure between the functions and the platform",
    (path, value) => {
      const halfway = { config: shop(set({ [path]: value })), stacks: edited().stacks };
      const claim = {
        namespace: "default",
        jobId: "db",
        nodePool: "data",
        desired: 1,
        csiPlugins: ["efs"],
      };
      expect(planOf(halfway, halfway).changes).toMatchObject([{ path, verdict: "confirm" }]);
      expect(planOf(halfway, halfway, { services: [claim] }).verdict).toBe("refused");
    },
  );

  it("from a trial to production goes ahead, and names the rolls", () => {
    const trial = edited({
      platform: undefined,
      "cluster.network.nat": "one",
      "cluster.servers": { count: 1 },
      "cluster.pools.default": { instanceTypes: ["t4g.medium"], minSize: 1, maxSize: 3 },
      ...Object.fromEntries(
        ["ingress", "data", "db"].map((pool) => [`cluster.pools.${pool}`, undefined]),
      ),
    });
    expect(planOf(trial, edited())).toMatchObject({
      verdict: "warning",
      rolls: ["shop-servers", "shop-default"],
    });
  });

  it("is never safe if a stateful resource is deleted or replaced under an unchanged file", () => {
    const { config, stacks } = edited();
    const verdictWith = (stack, resources) =>
      makePlan(
        { config, stacks: [stack], facts: {} },
        { config, stacks: [{ ...stack, resources }] },
      ).verdict;
    for (const stack of stacks) {
      for (const [id, resource] of Object.entries(stack.resources)) {
        const { Type, Properties } = resource;
        if (!STATEFUL[Type] && (!isRetained(resource) || Type.endsWith("Policy"))) continue;
        const { [id]: _removed, ...others } = stack.resources;
        const replaced = {
          ...resource,
          Properties: { ...Properties, [statefulKindOf(resource)?.fixed[0]]: "other" },
        };
        expect(
          [verdictWith(stack, others), verdictWith(stack, { ...others, [id]: replaced })],
          id,
        ).not.toContain("safe");
      }
    }
  });
});
