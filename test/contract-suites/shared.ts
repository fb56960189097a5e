import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "vitest";
import { AttemptId } from "../../core/contracts/stored/rotation-item.ts";
import type { Kind, Minted } from "../../lambdas/rotate-tokens/ports.ts";
import type { VirtualClock } from "../../local/clock.ts";

/** The accessor or secret of a token that does not exist. */
export const UNKNOWN = "99999999-9999-4999-8999-999999999999";
/** The gossip key of the clusters that are started here, at first. */
export const FIRST_GOSSIP_KEY = Buffer.alloc(32, "first gossip key").toString("base64");

export function newAttempt(): AttemptId {
  return AttemptId.parse(randomUUID());
}

/** Looks every quarter of a second until it is so. @throws when the time is over before. */
export type Until = (isSo: () => Promise<boolean>, limitSeconds: number) => Promise<void>;

/** @param clock lets virtual time pass. @default real time passes */
export function untilBy(clock?: VirtualClock): Until {
  return async (isSo, limitSeconds) => {
    const seconds = () => (clock?.now().getTime() ?? performance.now()) / 1_000;
    const end = seconds() + limitSeconds;
    do {
      if (await isSo()) return;
      await (clock ? clock.advance(0.25) : pause(250));
    } while (seconds() <= end);
    throw new Error(`not so after ${limitSeconds} s: ${isSo}`);
  };
}

interface Server {
  readonly address: string;
  readonly managementToken: string;
}

/** Opens one client for each token, the operator's or another: servers take only so many connections of a caller. */
export function oneAToken<Client>(open: (address: string, token: string) => Client) {
  const clients = new Map<string, Client>();
  return ({ address, managementToken }: Server, token = managementToken): Client => {
    const key = `${address} ${token}`;
    const client = clients.get(key) ?? open(address, token);
    clients.set(key, client);
    return client;
  };
}

/** Makes raw calls as an operator would. They throw when the answer is no 2xx. */
export function operatorOf(tokenHeader: string) {
  return async (
    { address, managementToken }: Server,
    method: string,
    path: string,
    body?: unknown,
  ): Promise<unknown> => {
    const answer = await fetch(address + path, {
      method,
      headers: { [tokenHeader]: managementToken },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${method} ${path}: ${answer.status} ${text}`);
    return text === "" ? undefined : JSON.parse(text);
  };
}

/** That revoking ends a token, done twice it is the same, and the one it was made like lives on. */
export async function expectDeadOnceRevoked(
  kind: Kind,
  { value, accessor }: Minted,
  current: string,
): Promise<void> {
  const before = await kind.identify({ token: current });
  await kind.revoke(accessor);
  expect(await kind.identify(value)).toBeUndefined();
  expect(await kind.lookUp(accessor)).toBeUndefined();
  expect(await kind.test(value)).toMatchObject({ works: false });
  await kind.revoke(accessor);
  expect(before?.accessor).not.toBe(accessor);
  expect(await kind.identify({ token: current })).toEqual(before);
  expect(await kind.identify({ token: UNKNOWN })).toBeUndefined();
  expect(await kind.lookUp(UNKNOWN)).toBeUndefined();
}

/** That a token of a minute says so, and is dead when that is over. */
export async function expectDeadAfterAMinute(
  kind: Kind,
  { value, accessor, createdAt, expiresAt, lifeSeconds }: Minted,
  until: Until,
): Promise<void> {
  expect(lifeSeconds).toBe(60);
  expect((expiresAt?.getTime() ?? 0) - (createdAt?.getTime() ?? 0)).toBe(60_000);
  expect(await kind.lookUp(accessor)).toEqual({ accessor, createdAt, expiresAt, lifeSeconds });
  await until(async () => (await kind.identify(value)) === undefined, 70);
  expect(await kind.lookUp(accessor)).toBeUndefined();
  expect(await kind.test(value)).toMatchObject({ works: false });
}
