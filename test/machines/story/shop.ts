import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, type TestContext, test } from "vitest";
import { allocationOf, api, inService, run, runningAllocations, until } from "./cluster.ts";
import { request } from "./requests.ts";
import { providers } from "./services.ts";

const FILES = join(import.meta.dirname, "../shop");

export const WORKERS = ["packer", "mailer"];

export function opening() {
  test("PostgreSQL, Redis, the web app and two workers start, and ship an order", async () => {
    await run("nomad", "volume", "create", join(FILES, "database.volume.hcl"));
    await openShop();
  });
}

/** Starts the database on the node that has its volume, and all the rest elsewhere. */
export async function openShop() {
  for (const job of ["database", "web", ...WORKERS])
    await run("vault", "kv", "put", "-mount=secret", `default/${job}/config`, "password=secret");
  await submit("database");
  await until(async () => expect(await providers("postgres")).toHaveLength(1));
  const { NodeID } = await allocationOf("database");
  await run("nomad", "node", "eligibility", "-disable", NodeID);
  for (const job of ["queue", "web", ...WORKERS]) await submit(job);
  await awaitShop();
  await run("nomad", "node", "eligibility", "-enable", NodeID);
}

export async function submit(ID: string, release = 1) {
  const file = join(FILES, `${WORKERS.includes(ID) ? "worker" : ID}.nomad.hcl`);
  const Variables = `image = "${process.env.REGISTRY}/test/shop:${release}"`;
  const job = await api("nomad", "jobs/parse", { JobHCL: readFileSync(file, "utf8"), Variables });
  await api("nomad", "jobs", { Job: { ...job, ID, Name: ID } });
}

async function volume() {
  return (await api("nomad", "volumes?type=host"))[0];
}

/** The instance with the database's volume, and the other client. */
export async function shopClients() {
  const { Name: database } = await api("nomad", `node/${(await volume()).NodeID}`);
  return { database, other: (await inService()).find((id) => id !== database) };
}

let lastNumber = Math.floor(Date.now() / 100) % 1e9;

async function order() {
  const number = ++lastNumber;
  const answer = await request("web", `/order/${number}`);
  return { ...answer, number, isConfirmed: answer.text === `200 [${number}]` };
}

async function numbersAt(path: string): Promise<number[]> {
  const { text } = await request("web", path);
  expect(text).toMatch(/^200 /);
  return JSON.parse(text.slice(4));
}

/** Waits until all replicas run, and an order goes all the way to a worker. */
export async function awaitShop() {
  await until(async () => {
    const jobs = (await runningAllocations()).map(({ JobID }) => JobID);
    expect(jobs).toEqual(expect.arrayContaining(["database", "queue", ...WORKERS]));
    expect(await providers("web")).toHaveLength(2);
    expect(await providers("redis")).toHaveLength(1);
    const { number, isConfirmed, text } = await order();
    expect(isConfirmed, text).toBe(true);
    await until(async () => expect(await numbersAt("/shipped")).toContain(number), 10);
  }, 600);
}

/**
 * A test that runs under four orders a second. Afterwards the shop has to work, and to have every order that it confirmed.
 * @param staysOpen the shop also has to confirm every order.
 */
export function stepUnderOrders(
  name: string,
  happen: (context: Pick<TestContext, "annotate">) => Promise<unknown>,
  { staysOpen = false } = {},
) {
  test(name, async ({ annotate }) => {
    const sent = [order()];
    const timer = setInterval(() => sent.push(order()), 250);
    try {
      await happen({ annotate });
      await awaitShop();
    } finally {
      clearInterval(timer);
    }
    const orders = await Promise.all(sent);
    const confirmed = orders.flatMap(({ isConfirmed, number }) => (isConfirmed ? number : []));
    await annotate(`${confirmed.length} of ${sent.length} orders were confirmed`);
    expect(confirmed.length).toBeGreaterThan(0);
    const stored = new Set(await until(() => numbersAt("/orders")));
    expect(
      confirmed.filter((number) => !stored.has(number)),
      "lost orders",
    ).toEqual([]);
    const unconfirmed = orders.filter(({ isConfirmed }) => !isConfirmed);
    if (staysOpen) expect(unconfirmed, `unconfirmed since ${orders[0].at.toJSON()}`).toEqual([]);
  });
}
