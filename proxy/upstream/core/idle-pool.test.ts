import { expect, test } from "vitest";

import { IdlePool } from "./idle-pool.ts";

test("take returns the most recently used connection first", () => {
  const pool = poolOf();
  const [first, second] = [connection("a"), connection("a")];
  pool.put(first, 0);
  pool.put(second, 1);
  expect(pool.take("a")).toBe(second);
  expect(pool.take("a")).toBe(first);
  expect(pool.take("a")).toBeNull();
  expect(pool.take("never seen")).toBeNull();
});

test("connections above the per-upstream limit expire after one idle second, oldest first", () => {
  const pool = new IdlePool<Idle>({ idleMs: 50_000, perUpstreamMax: 2 });
  const burst = [0, 0, 300, 300].map((atMs) => {
    const idle = connection("a");
    expect(pool.put(idle, atMs)).toBe(true);
    return idle;
  });
  expect(pool.put(connection("b"), 0)).toBe(true);
  expect(pool.expire(999)).toEqual([]);
  expect(pool.expire(1_000)).toEqual(burst.slice(0, 2));
  expect(pool.expire(2_000)).toEqual([]);
  expect(pool.count).toBe(3);
});

test("with a limit of 0 no connection is kept", () => {
  const pool = new IdlePool<Idle>({ idleMs: 50_000, perUpstreamMax: 0 });
  expect(pool.put(connection("a"), 0)).toBe(false);
});

test("expire removes only the connections that have been idle too long", () => {
  const pool = poolOf();
  const [old, young] = [connection("a"), connection("a")];
  pool.put(old, 0);
  pool.put(young, 50);
  expect(pool.expire(99)).toEqual([]);
  expect(pool.expire(100)).toEqual([old]);
  expect(pool.count).toBe(1);
  expect(pool.take("a")).toBe(young);
});

test("a connection expires one second before the machine's keep-alive timeout", () => {
  const pool = new IdlePool<Idle>({ idleMs: 50_000, perUpstreamMax: 2 });
  const idle = connection("a", "m1", 5_000);
  expect(pool.put(idle, 0)).toBe(true);
  expect(pool.expire(3_999)).toEqual([]);
  expect(pool.expire(4_000)).toEqual([idle]);
  expect(pool.put(connection("a", "m1", 1_000), 0)).toBe(false);
});

test("a connection with a short keep-alive timeout expires on time, even among longer-lived ones", () => {
  const pool = new IdlePool<Idle>({ idleMs: 50_000, perUpstreamMax: 2 });
  const [long, short] = [connection("a"), connection("a", "a", 5_000)];
  pool.put(long, 0);
  pool.put(short, 0);
  expect(pool.expire(4_000)).toEqual([short]);
  expect(pool.take("a")).toBe(long);
});

test("dropGone removes the connections of all services of a deleted machine", () => {
  const pool = poolOf();
  const [web, admin, other] = [connection("a", "m1"), connection("b", "m1"), connection("c", "m2")];
  for (const idle of [web, admin, other]) pool.put(idle, 0);
  expect(pool.dropGone(({ machineId }) => machineId === "m1")).toEqual([web, admin]);
  expect(pool.count).toBe(1);
});

test("dropGone checks few upstreams per call, and reaches all of them over several calls", () => {
  const pool = poolOf();
  for (let index = 0; index < 1_000; index += 1) pool.put(connection(`key-${index}`), 0);
  let checks = 0;
  pool.dropGone(() => ++checks < 0);
  expect(checks).toBeLessThan(200);
  for (let call = 0; call < 8; call += 1) pool.dropGone(() => true);
  expect(pool.count).toBe(0);
});

test("connections of many upstreams expire on time while other upstreams are removed", () => {
  const pool = poolOf();
  const all = [3, 0, 4, 1, 2].map((atMs) => {
    const idle = connection(`key-${atMs}`);
    pool.put(idle, atMs);
    return idle;
  });
  for (const idle of all.toSorted((left, right) => left.idleUntilMs - right.idleUntilMs)) {
    expect(pool.expire(idle.idleUntilMs)).toEqual([idle]);
  }
  const again = connection("key-0");
  pool.put(again, 200);
  expect(pool.expire(300)).toEqual([again]);
});

test("remove returns true only the first time for a connection", () => {
  const pool = poolOf();
  const idle = connection("a");
  pool.put(idle, 0);
  expect(pool.remove(idle)).toBe(true);
  expect(pool.remove(idle)).toBe(false);
  expect(pool.count).toBe(0);
});

interface Idle {
  readonly upstream: { readonly key: string; readonly machineId: string };
  readonly poolKey: string;
  readonly keptIdleMs: number;
  idleSinceMs: number;
  idleUntilMs: number;
}

function poolOf(): IdlePool<Idle> {
  return new IdlePool<Idle>({ idleMs: 100, perUpstreamMax: 2 });
}

function connection(key: string, machineId = key, keptIdleMs = Infinity): Idle {
  return { upstream: { key, machineId }, poolKey: key, keptIdleMs, idleSinceMs: 0, idleUntilMs: 0 };
}
