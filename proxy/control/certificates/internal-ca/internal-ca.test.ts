import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { duplexPair } from "node:stream";
import { connect, createServer } from "node:tls";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { DAY_MS } from "#base/text/duration.ts";
import type { SqlValue, Statement } from "#replica/types.ts";
import { printRecord } from "../../../certificates/records.ts";
import { memoryCertificateStore } from "../../../certificates/store-fixture.ts";
import { generateKey } from "../acme/jws.ts";
import type { KeyedChain } from "../acme/x509.ts";
import { InternalCa } from "./internal-ca.ts";
import { signLeaf, signRoot } from "./internal-x509.ts";

function createCluster() {
  const { store, database, writes } = memoryCertificateStore();
  database.exec("CREATE VIEW patina_hostnames AS SELECT * FROM hostnames");
  const query = async ({ sql, params = [] }: Statement) =>
    database.prepare(sql).raw().all(params) as SqlValue[][];
  const log = createLogger({ level: "error", nowMs: Date.now, write: () => undefined });
  const edgeWith = (zones: readonly string[] = [], isDisputed = false) =>
    new InternalCa({ zones, store, query, isClockDisputed: async () => isDisputed, log });
  const publish = (hostname: string, mode = "internal"): void => {
    database.prepare("REPLACE INTO hostnames (hostname, app_id) VALUES (?, 'a')").run(hostname);
    const record = printRecord(1, { mode, app: "a" });
    database.prepare("REPLACE INTO patina_certificates VALUES (?, 'tls', ?)").run(hostname, record);
  };
  const leafOf = async (hostname: string) => (await store.get(hostname)).acme?.leaf;
  const isSignedBy = async (hostname: string, root = "") =>
    new X509Certificate(Buffer.from((await leafOf(hostname)) ?? "", "base64")).verify(
      new X509Certificate(root).publicKey,
    );
  return { store, database, writes, edgeWith, publish, leafOf, isSignedBy };
}

/** Returns the error with which OpenSSL rejects a certificate, or null. */
async function verify({ chain, key }: KeyedChain, ca: string, servername: string) {
  const [near, far] = duplexPair();
  createServer({ cert: chain, key }).emit("connection", far);
  const socket = connect({ socket: near, ca, servername });
  onTestFinished(() => void socket.destroy());
  return await once(socket, "secureConnect").then(
    () => null,
    (error: Error) => error.message,
  );
}

test.each([
  ["nas.lan", null],
  ["a.b.home.arpa", null],
  ["wiki.office.org", null],
  ["bank.org", "permitted subtree violation"],
  ["my-office.org", "permitted subtree violation"],
])(
  "a client that trusts the root accepts a certificate for %s, or reports: %s",
  async (hostname, error) => {
    const { store, edgeWith, publish } = createCluster();
    publish("first.lan");
    await edgeWith(["office.org"]).maintain("first.lan");
    const { name, certificate } = (await store.getInternalRoot())!;
    const { key } = (await store.getAccount(name))!;
    const leaf = signLeaf({ certificate, key }, hostname, Date.now());
    expect(await verify(leaf, certificate, hostname)).toBe(error);
  },
);

test("a second edge writes nothing, and no write contains a readable key", async () => {
  const { store, writes, edgeWith, publish } = createCluster();
  publish("nas.lan");
  await edgeWith().maintain("nas.lan");
  await edgeWith().maintain("nas.lan");
  expect(writes).toHaveLength(2);
  const account = await store.getAccount((await store.getInternalRoot())!.name);
  expect(JSON.stringify(writes)).not.toContain(account!.key.split("\n")[1]);
});

test("an existing certificate of *.home.arpa is renewed", async () => {
  const { store, edgeWith, publish } = createCluster();
  publish("first.lan");
  publish("*.home.arpa");
  await edgeWith().maintain("first.lan");
  const { name, certificate } = (await store.getInternalRoot())!;
  const { key } = (await store.getAccount(name))!;
  const leaf = signLeaf({ certificate, key }, "*.home.arpa", Date.now() - 80 * 86_400_000);
  await store.putCertificate("*.home.arpa", "acme", leaf, { ca: name });
  expect(await edgeWith().inspect(["*.home.arpa"])).toMatchObject([{ action: "issue" }]);
});

test.each(["bank.org", "nas", "*.lan", "*.home.arpa", "10.0.0.1"])(
  "%s gets no certificate",
  async (hostname) => {
    const { writes, edgeWith, publish } = createCluster();
    publish(hostname);
    await edgeWith().maintain(hostname);
    expect(writes).toEqual([]);
  },
);

test("a certificate stays while only its hostname's row is missing", async () => {
  const { database, edgeWith, publish, leafOf } = createCluster();
  publish("nas.lan");
  await edgeWith().maintain("nas.lan");
  database.exec("DELETE FROM hostnames");
  await edgeWith().maintain("nas.lan");
  expect(await leafOf("nas.lan")).toBeDefined();
});

test("a new zone extends the root, and keeps its key and its earlier zones", async () => {
  const { store, edgeWith, publish, isSignedBy } = createCluster();
  for (const hostname of ["a.one.org", "a.two.org"]) publish(hostname);
  await edgeWith(["one.org"]).maintain("a.one.org");
  const first = await store.getInternalRoot();
  await edgeWith(["two.org"]).maintain("a.two.org");
  expect((await store.getInternalRoot())?.zones).toEqual([...first!.zones, "two.org"]);
  expect(await isSignedBy("a.two.org", first?.certificate)).toBe(true);
});

test("after a partition, the older root replaces the newer one", async () => {
  const { store, edgeWith, publish, isSignedBy } = createCluster();
  publish("nas.lan");
  await edgeWith().maintain("nas.lan");
  const older = {
    id: "ffffffff",
    key: generateKey(),
    zones: ["lan"],
    createdAtMs: Date.now() - DAY_MS,
  };
  const certificate = signRoot(older, older.createdAtMs);
  const { zones, createdAtMs } = older;
  await store.putInternalRoot(
    { name: "internal:ffffffff", certificate, zones, createdAtMs },
    older.key,
  );
  await edgeWith().maintain("nas.lan");
  expect(await isSignedBy("nas.lan", certificate)).toBe(true);
});

test("a certificate is renewed after 60 days or on request, and removed with its tls value", async () => {
  const { store, edgeWith, publish, leafOf } = createCluster();
  vi.useFakeTimers({ toFake: ["Date"] });
  onTestFinished(() => void vi.useRealTimers());
  const leaves = new Set<unknown>();
  const countAfter = async (days: number) => {
    vi.setSystemTime(Date.now() + days * DAY_MS);
    await edgeWith().maintain("nas.lan");
    return leaves.add(await leafOf("nas.lan")).size;
  };
  publish("nas.lan");
  expect([await countAfter(0), await countAfter(59), await countAfter(2)]).toEqual([1, 1, 2]);
  await countAfter(1);
  await store.requestRenewal("nas.lan");
  expect([await countAfter(1), await countAfter(1)]).toEqual([3, 3]);
  publish("nas.lan", "auto");
  await edgeWith().maintain("nas.lan");
  expect(await leafOf("nas.lan")).toBeUndefined();
});

/** Runs a task under a wall clock that is off by some days. */
async function withClockError(days: number, task: () => Promise<unknown>): Promise<void> {
  vi.useFakeTimers({ toFake: ["Date"], now: Date.now() + days * DAY_MS });
  await task().finally(() => vi.useRealTimers());
}

test("a certificate from a clock that was ahead is replaced once, unless a peer disputes the time", async () => {
  const { store, writes, edgeWith, publish } = createCluster();
  publish("nas.lan");
  await withClockError(365, () => edgeWith().maintain("nas.lan"));
  const root = await store.getInternalRoot();
  writes.length = 0;
  await edgeWith([], true).maintain("nas.lan");
  expect(writes).toEqual([]);
  for (let round = 0; round < 2; round += 1) await edgeWith().maintain("nas.lan");
  expect([writes.length, await store.getInternalRoot()]).toEqual([1, root]);
  expect((await store.get("nas.lan")).acme?.notBeforeMs).toBeLessThan(Date.now());
  // The record's own time is still a year ahead, which must not hide a request.
  await store.requestRenewal("nas.lan");
  expect(await edgeWith().inspect(["nas.lan"])).toMatchObject([{ action: "issue" }]);
});

test("a clock that has been reset replaces neither the root nor a certificate", async () => {
  const { writes, edgeWith, publish } = createCluster();
  publish("nas.lan");
  await edgeWith().maintain("nas.lan");
  await withClockError(-50 * 365, () => edgeWith().maintain("nas.lan"));
  expect(writes).toHaveLength(2);
});

test("a root that was created under a reset clock is signed again with its key", async () => {
  const { store, edgeWith, publish, isSignedBy } = createCluster();
  publish("nas.lan");
  await withClockError(-50 * 365, () => edgeWith().maintain("nas.lan"));
  const first = await store.getInternalRoot();
  await edgeWith().maintain("nas.lan");
  const { validToDate } = new X509Certificate((await store.getInternalRoot())!.certificate);
  expect(validToDate.getTime()).toBeGreaterThan(Date.now());
  expect(await isSignedBy("nas.lan", first?.certificate)).toBe(true);
});
