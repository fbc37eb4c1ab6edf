import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { releaseTlsMode, writeTlsMode } from "#replica/store/write/hostname-tls.ts";
import type { SqlValue } from "#replica/types.ts";
import { RecordReader } from "../../../certificates/record-reader.ts";
import { memoryCertificateStore } from "../../../certificates/store-fixture.ts";
import { RegionConsent } from "./region-consent.ts";

/** The global cluster has the hostname `a.test` from `owner`, but no `tls` record. This edge is in `ams`. */
function start(owner: string) {
  const global = memoryCertificateStore().database;
  global.exec(`CREATE VIEW patina_hostnames AS SELECT * FROM hostnames;
    CREATE VIEW patina_nodes AS SELECT * FROM nodes;
    INSERT INTO nodes (id, kind, region, actor_id) VALUES ('e2', 'edge', 'fra', 'actor');
    INSERT INTO hostnames (hostname, app_id, node_id) VALUES ('a.test', 'a', 'region/${owner}')`);
  const { database: regional, directory } = memoryCertificateStore({ isOnDisk: true });
  regional.exec("INSERT INTO hostnames (hostname, app_id) VALUES ('a.test', 'a')");
  const reader = new RecordReader(join(directory, "state.db"));
  onTestFinished(() => reader.close());
  const fra = { isUp: true, responds: true };
  const consent = new RegionConsent({
    region: "ams",
    query: async ({ sql, params = [] }) => global.prepare(sql).raw().all(params) as SqlValue[][],
    members: () => (fra.isUp ? ["actor"] : []),
    isPublicHere: async (name) => owner === "ams" && reader.isPublic(name),
    isPublicAt: async (_edges, name) => (fra.responds ? reader.isPublic(name) : null),
  });
  return { global, regional, fra, allows: (nowMs = 0) => consent.allows("a.test", nowMs) };
}

const HOSTNAME = { id: "a.test", appId: "a" };

test.each(["ams", "fra"])(
  "a hostname of %s gets no order while its tls record or its deletion has not reached the global cluster",
  async (owner) => {
    const { regional, allows } = start(owner);
    const prepare = (sql: string) => regional.prepare(sql);
    expect(await allows()).toBe(true);
    for (const tls of ["off", "auto", "internal"] as const) {
      writeTlsMode(prepare, { ...HOSTNAME, tls }, 1);
      expect(await allows(), tls).toBe(tls === "auto");
    }
    releaseTlsMode(prepare, HOSTNAME, 1);
    regional.exec("DELETE FROM hostnames");
    expect(await allows()).toBe(false);
  },
);

test("a hostname whose region is down gets an order only if its tls record says auto", async () => {
  const { global, fra, allows } = start("fra");
  fra.isUp = false;
  expect([await allows(), await allows(3_600_000)]).toEqual([false, false]);
  writeTlsMode((sql) => global.prepare(sql), { ...HOSTNAME, tls: "auto" }, 1);
  expect(await allows()).toBe(true);
});

test("a region whose live edges cannot confirm a hostname delays its order by a minute", async () => {
  const { fra, allows } = start("fra");
  fra.responds = false;
  expect([await allows(), await allows(59_000), await allows(60_000)]).toEqual([
    false,
    false,
    true,
  ]);
});
