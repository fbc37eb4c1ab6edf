/** Tests the API of an edge whose disk accepts writes, but stalls or fails each fsync. */
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { send, until } from "../../../support/request-fixture.ts";
import { type SickEdge, startSickEdge } from "./sick-edge.ts";

let edge: SickEdge;

beforeAll(async () => void (edge = await startSickEdge()));
afterEach(() => edge.host.setDisk("healthy"));
afterAll(() => edge.close());

test("a write is not confirmed during a stalled fsync, while it takes effect and reads continue", async () => {
  edge.host.setDisk("sync-stalled");
  const statuses: number[] = [];
  const writes = ["one", "two"].map(async (name) => {
    statuses.push((await edge.put(`hostnames/${name}.test`, { app: "shop" })).status);
  });
  for (const host of ["one.test", "two.test"]) {
    await until(`${host} is served`, async () => {
      return (await send(edge.ports.http, "/cached", { headers: { host } })).status === 200;
    });
  }
  expect((await edge.call("GET", "hostnames/two.test")).status).toBe(200);
  expect((await edge.call("POST", "queries", "SELECT 1")).status).toBe(200);
  expect(statuses).toEqual([]);
  edge.host.setDisk("healthy");
  await Promise.all(writes);
  expect(statuses).toEqual([200, 200]);
});

test.each<[string, string, unknown]>([
  ["PUT", "apps/other", { name: "other" }],
  ["PATCH", "apps/other", { set: { cache: true } }],
  ["POST", "transactions", ["UPDATE apps SET name = 'sql' WHERE id = 'other'"]],
  ["POST", "apps/shop/purge", { all: true }],
  ["POST", "machines/shop-1/cordon", undefined],
  ["PUT", "blocklist", { ranges: ["203.0.113.0/24"] }],
  ["PUT", "grants/hosts/w", { apps: ["shop"] }],
  ["DELETE", "apps/other", undefined],
])("%s /v1/%s gets 507 while fsync fails, also when it is repeated", async (...request) => {
  // The first write to a truncated WAL makes SQLite fsync its header, and would be rolled back.
  expect((await edge.put("apps/probe", { name: "before" })).status).toBe(200);
  edge.host.setDisk("sync-failing");
  for (let count = 0; count < 2; count++) {
    const { status, text } = await edge.call(...request);
    expect([status, text]).toEqual([507, expect.stringContaining("STORE_FSYNC")]);
  }
  edge.host.setDisk("healthy");
  await until("writes are confirmed again", async () => {
    return (await edge.put("apps/probe", { name: request[1] })).status === 200;
  });
});
