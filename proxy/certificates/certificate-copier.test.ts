import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { makeCustomCertificate as make } from "../testing/custom-certificates.ts";
import { readTlsMode, releaseTlsMode, writeTlsMode } from "#replica/store/write/hostname-tls.ts";
import { CertificateCopier } from "./certificate-copier.ts";
import { RecordReader } from "./record-reader.ts";
import { isObsolete } from "./records.ts";
import { memoryCertificateStore } from "./store-fixture.ts";

const issuer = await make({ subject: "CN=Intermediate" });
const leaf = await make({ subject: "CN=leaf", issuer, names: ["*.a.test"] });
const certificate = { chain: leaf.pem + issuer.pem, key: leaf.keyPem };

function start() {
  const regional = memoryCertificateStore({ isOnDisk: true });
  const global = memoryCertificateStore({ isOnDisk: true });
  const readerOf = ({ directory }: typeof global): RecordReader => {
    const reader = new RecordReader(join(directory, "state.db"));
    onTestFinished(() => reader.close());
    return reader;
  };
  const copies: string[] = [];
  const copier = new CertificateCopier({
    node: "edge",
    readers: { regional: readerOf(regional), global: readerOf(global) },
    log: createLogger({ level: "warn", nowMs: () => 0, write: (line) => void copies.push(line) }),
    publish: async (to, statements) => {
      copies.push(to);
      const { database } = { regional, global }[to];
      for (const { sql, params = [] } of statements) database.prepare(sql).run(params);
      return true;
    },
  });
  return { regional, global, copier, copies };
}

test("a regional certificate reaches the global cluster once, with its chain, and so does its removal", async () => {
  const { regional, global, copier, copies } = start();
  await regional.store.putCertificate("x.a.test", "uploaded", certificate);
  await copier.compare(["x.a.test"]);
  await copier.sweep();
  const all = "SELECT * FROM patina_certificates ORDER BY name";
  expect(global.database.prepare(all).all()).toEqual(regional.database.prepare(all).all());
  expect(copies).toEqual(["global"]);
  await regional.store.removeCertificate("x.a.test", "uploaded");
  await copier.sweep();
  expect((await global.store.get("x.a.test")).uploaded).toBeNull();
});

test("a sweep replaces the one in progress", async () => {
  const { regional, copier } = start();
  const insert = regional.database.prepare(
    "INSERT INTO hostnames (hostname) SELECT key FROM json_each(?)",
  );
  insert.run(JSON.stringify(Array.from({ length: 500 })));
  using reads = vi.spyOn(RecordReader.prototype, "recordsOfEach");
  await Promise.all([copier.sweep(), copier.sweep()]);
  expect(reads, "one page and five pages, in two databases").toHaveBeenCalledTimes(12);
});

test("a region receives global records only for its own hostnames", async () => {
  const { regional, global, copier } = start();
  regional.database.exec("INSERT INTO hostnames (hostname) VALUES ('own.a.test')");
  for (const name of ["own.a.test", "other.a.test"]) {
    await global.store.setStatus(name, { state: "ordering", reason: "" });
  }
  await copier.compare(["other.a.test"]);
  await copier.sweep();
  const listed = await regional.store.list({ after: "", limit: 9 });
  expect(listed).toMatchObject([{ hostname: "own.a.test", status: { state: "ordering" } }]);
});

test("a removal in another region is not undone by this region's older copy", async () => {
  const { regional, global, copier } = start();
  await regional.store.putCertificate("x.a.test", "uploaded", certificate);
  await copier.sweep();
  await global.store.removeCertificate("x.a.test", "uploaded");
  await copier.sweep();
  for (const { store } of [regional, global]) {
    expect((await store.get("x.a.test")).uploaded).toBeNull();
  }
});

test.each([
  [
    "stays after another region deletes a hostname that this region has",
    releaseTlsMode,
    true,
    "internal",
  ],
  ["is removed after the last region deletes its hostname", releaseTlsMode, false, undefined],
  ["is removed after another region removes only that field", writeTlsMode, true, undefined],
])("a tls field %s", async (_, remove, isPublished, mode) => {
  const { regional, global, copier, copies } = start();
  const [here, there] = [
    (sql: string) => regional.database.prepare(sql),
    (sql: string) => global.database.prepare(sql),
  ];
  const hostname = { id: "x.a.test", appId: "shop" };
  if (isPublished) here("INSERT INTO hostnames (hostname) VALUES (?)").run(hostname.id);
  writeTlsMode(here, { ...hostname, tls: "internal" }, 1_000);
  await copier.sweep();
  remove(there, hostname, 2_000);
  const marker = String(there("SELECT record FROM patina_certificates").pluck().get());
  expect(isObsolete(marker, Date.now())).toBe(true);
  await copier.sweep();
  expect([here, there].map((one) => readTlsMode(one, hostname.id, "shop"))).toEqual([mode, mode]);
  copies.length = 0;
  await copier.sweep();
  expect(copies).toEqual([]);
});

test.each([
  { lifetimeDays: 90, markerDays: 90 },
  { lifetimeDays: 3_650, markerDays: 400 },
])(
  "a region that was cut off cannot bring back a removed $lifetimeDays-day certificate for $markerDays days",
  async ({ lifetimeDays, markerDays }) => {
    const { regional, global, copier } = start();
    global.database.exec("CREATE VIEW IF NOT EXISTS patina_hostnames AS SELECT * FROM hostnames");
    const inDays = (days: number): number => Date.now() + days * 86_400_000;
    const { pem, keyPem } = await make({
      subject: "CN=x",
      names: ["x.a.test"],
      notAfterMs: inDays(lifetimeDays),
    });
    await regional.store.putCertificate("x.a.test", "uploaded", { chain: pem, key: keyPem });
    await copier.sweep();
    await global.store.removeCertificate("x.a.test", "uploaded");
    await global.store.forgetRemovals("", inDays(markerDays - 1));
    await copier.sweep();
    for (const { store } of [regional, global])
      expect(await store.list({ after: "", limit: 9 })).toEqual([]);
    await global.store.forgetRemovals("", inDays(markerDays + 1));
    expect(global.database.prepare("SELECT name FROM patina_certificates").all()).toEqual([]);
  },
);

test("the row of a removed and expired certificate is deleted after a week, and is not copied back", async () => {
  const { regional, global, copier } = start();
  global.database.exec(`CREATE VIEW IF NOT EXISTS patina_hostnames AS SELECT * FROM hostnames;
    INSERT INTO hostnames (hostname) VALUES ('routed.a.test')`);
  const all = ["deleted.a.test", "kept.a.test", "routed.a.test"];
  for (const name of all) {
    await regional.store.putCertificate(name, "uploaded", certificate);
    if (name !== "kept.a.test") await regional.store.removeCertificate(name, "uploaded");
  }
  await copier.sweep();
  onTestFinished(() => void vi.useRealTimers());
  const namesAfter = async (days: number) => {
    vi.setSystemTime(Date.now() + days * 86_400_000);
    for (let after: string | null = ""; after !== null;)
      after = await global.store.forgetRemovals(after, Date.now());
    await copier.sweep();
    const sql = "SELECT name FROM patina_certificates WHERE kind = 'uploaded' ORDER BY name";
    return global.database.prepare(sql).pluck().all();
  };
  expect([await namesAfter(6), await namesAfter(2)]).toEqual([all, all.slice(1)]);
});
