import { createPrivateKey } from "node:crypto";
import { join } from "node:path";
import { expect, test } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import { makeCustomCertificate } from "../testing/custom-certificates.ts";
import { createEdgeKeyFile, EdgeKeyFile, generateEdgeKey } from "./edge-keys.ts";
import { readEdgeKeys, writeEdgeKeys } from "./edge-keys.ts";
import { isEarlyCertificate } from "./errors.ts";
import { edgeKeyIdOf, unseal } from "./sealed-key.ts";
import { memoryCertificateStore } from "./store-fixture.ts";

const CA = "https://ca.test/directory";
const issuer = await makeCustomCertificate({ subject: "CN=Intermediate" });

async function issue(
  names: string[],
  validity: { notBeforeMs?: number; notAfterMs?: number } = {},
) {
  const leaf = await makeCustomCertificate({ subject: "CN=leaf", issuer, names, ...validity });
  return { chain: leaf.pem + issuer.pem, key: leaf.keyPem };
}

test("a worker host stores a key that only an edge can decrypt, and only for its hostname", async () => {
  const { store, storeWith, keyFile, database } = memoryCertificateStore();
  const certificate = await issue(["a.test", "b.test"]);
  await storeWith(`${keyFile}.pub`).putCertificate("a.test", "uploaded", certificate);
  const sealed = (await store.get("a.test")).uploaded?.key ?? "";
  const der = createPrivateKey(certificate.key).export({ type: "pkcs8", format: "der" });
  expect(unseal(sealed, "a.test", new EdgeKeyFile(keyFile))).toEqual(der);
  expect(() => unseal(sealed, "b.test", new EdgeKeyFile(keyFile))).toThrow(/another name/);
  expect(() => unseal(sealed, "a.test", new EdgeKeyFile(`${keyFile}.pub`))).toThrow(/private half/);
  expect(database.serialize().includes(der.toString("base64"))).toBe(false);
});

test("only long-expired uploads whose name is not a published hostname are removed, and only once", async () => {
  const { store, database, writes } = memoryCertificateStore();
  database.exec("CREATE VIEW IF NOT EXISTS patina_hostnames AS SELECT * FROM hostnames");
  database.exec("INSERT INTO hostnames (hostname) VALUES ('routed.test')");
  const put = async (name: string, days: number, source: "uploaded" | "acme" = "uploaded") =>
    store.putCertificate(
      name,
      source,
      await issue([name], { notAfterMs: Date.now() + days * DAY_MS }),
    );
  for (const name of ["old.test", "routed.test"]) await put(name, 1);
  await put("recent.test", 20);
  await put("acme.test", 1, "acme");
  const before = writes.length;
  for (let edge = 0; edge < 2; edge += 1)
    await store.removeExpiredUploads("", Date.now() + 10 * DAY_MS);
  const left = await store.list({ after: "", limit: 10 });
  expect(left.map(({ hostname }) => hostname)).toEqual(["acme.test", "recent.test", "routed.test"]);
  expect(writes.length - before).toBe(1);
});

test("the list of one app has only the records of its hostnames", async () => {
  const { store, database } = memoryCertificateStore();
  database.exec(`CREATE VIEW IF NOT EXISTS patina_hostnames AS SELECT * FROM hostnames;
    INSERT INTO hostnames (hostname, app_id) VALUES ('a', 'shop'), ('b', 'blog'), ('c', 'shop'), ('d', 'shop')`);
  for (const name of "abd") await store.setStatus(name, { state: "ordering", reason: "" });
  expect(await store.list({ after: "a", limit: 1, app: "shop" })).toMatchObject([
    { hostname: "d" },
  ]);
});

test("a repeated renewal request gets a later time", async () => {
  const { store } = memoryCertificateStore();
  await store.requestRenewal("a.test");
  const first = (await store.get("a.test")).renewalRequestedAtMs ?? Infinity;
  await store.requestRenewal("a.test");
  expect((await store.get("a.test")).renewalRequestedAtMs).toBeGreaterThan(first);
});

test("repeating a write commits nothing", async () => {
  const { store, writes } = memoryCertificateStore();
  const certificate = await issue(["a.test"]);
  const writeAll = async () => [
    await store.putCertificate("a.test", "acme", certificate),
    await store.setStatus("a.test", { state: "failed", reason: "no" }),
    await store.putAccount(CA, { key: certificate.key, url: null }),
    await store.removeCertificate("a.test", "uploaded"),
  ];
  expect(await writeAll()).toEqual([true, true, true, false]);
  expect(await writeAll()).not.toContain(true);
  expect(writes).toHaveLength(3);
  expect(await store.getAccount(CA)).toEqual({ key: certificate.key, url: null });
  expect(await store.setStatus("a.test", { state: "failed", reason: "other" })).toBe(true);
});

test("list pages through hostnames, without removed ones, accounts and the shared chain", async () => {
  const { store, database } = memoryCertificateStore();
  const names = ["*.c.test", "a.test", "b.test", "d.test"];
  const certificate = await issue(names);
  for (const name of names) await store.putCertificate(name, "uploaded", certificate);
  await store.putAccount(CA, { key: certificate.key, url: null });
  await store.removeCertificate("b.test", "uploaded");
  const page = async (after: string) =>
    (await store.list({ after, limit: 2 })).map(({ hostname }) => hostname);
  expect([await page(""), await page("a.test")]).toEqual([["*.c.test", "a.test"], ["d.test"]]);
  const chains = database.prepare("SELECT name FROM patina_certificates WHERE kind = 'chain'");
  expect(chains.all()).toHaveLength(1);
});

test("an unusable certificate is rejected with its cause, and the previous one stays", async () => {
  const { store, storeWith, directory, writes } = memoryCertificateStore();
  const good = await issue(["a.test"]);
  await store.putCertificate("a.test", "uploaded", good);
  const put = (certificate: typeof good, to = store, name = "a.test") =>
    expect(to.putCertificate(name, "uploaded", certificate)).rejects;
  const next = await issue(["a.test", "b.test"]);
  await put({ ...next, key: good.key }).toThrow("does not match");
  await put(await issue(["b.test"])).toThrow("not valid for a.test, but for b.test");
  await put(good, store, "*.test").toThrow("not valid for *.test");
  const [past, future] = [Date.now() - DAY_MS, Date.now() + DAY_MS / 2];
  await put(await issue(["a.test"], { notBeforeMs: 0, notAfterMs: past })).toThrow("expired on");
  const early = await issue(["a.test"], { notBeforeMs: future });
  await put(early).toThrow("not valid until");
  await put(early).toSatisfy(isEarlyCertificate);
  await put({ ...next, chain: "" }).toThrow("the chain is empty");
  await put({ ...next, chain: next.chain.repeat(100) }).toThrow("longer than");
  await put(next, storeWith(null)).toThrow("set certificates.edge_key_file");
  const otherFile = join(directory, "other.key");
  createEdgeKeyFile(otherFile);
  await put(next, storeWith(otherFile)).toThrow("encrypted to the edge key");
  await put(next, storeWith(otherFile), "b.test").toThrow("encrypted to the edge key");
  expect(writes).toHaveLength(1);
});

test("reseal moves certificates and accounts to the first edge key", async () => {
  const { store, storeWith, keyFile } = memoryCertificateStore();
  const certificate = await issue(["a.test"]);
  await store.putCertificate("a.test", "acme", certificate, { ca: CA });
  await store.putAccount(CA, { key: certificate.key, url: "https://ca.test/1" });
  const next = generateEdgeKey();
  writeEdgeKeys(keyFile, [next, ...readEdgeKeys(keyFile)]);
  const page = { after: "", discards: false };
  await expect(storeWith(`${keyFile}.pub`).reseal(page)).rejects.toThrow("only an edge");
  expect(await store.reseal(page)).toMatchObject({ resealed: 2, unreadable: [] });
  expect(await store.reseal(page)).toMatchObject({ resealed: 0 });
  writeEdgeKeys(keyFile, [next]);
  const { acme } = await store.get("a.test");
  expect([edgeKeyIdOf(acme?.key ?? ""), acme?.ca]).toEqual([next.id, CA]);
  expect((await storeWith(keyFile).getAccount(CA))?.key).toBe(certificate.key);
});

test("after the edge key is lost, reseal removes unreadable records only when asked to", async () => {
  const { store, storeWith, keyFile } = memoryCertificateStore();
  const certificate = await issue(["a.test"]);
  await store.putCertificate("a.test", "uploaded", certificate);
  createEdgeKeyFile(keyFile);
  const restarted = storeWith(keyFile);
  const result = await restarted.reseal({ after: "", discards: false });
  expect(result).toMatchObject({ resealed: 0, unreadable: ["a.test"] });
  expect((await store.get("a.test")).uploaded).not.toBeNull();
  await restarted.reseal({ after: "", discards: true });
  expect(await restarted.putCertificate("a.test", "uploaded", certificate)).toBe(true);
});

test.each(["", "zzz", '{"at":1,', '{"at":1,"leaf":7}'])(
  "the malformed record %j is ignored and can be replaced",
  async (record) => {
    const { store, database } = memoryCertificateStore();
    database.prepare("INSERT INTO patina_certificates VALUES ('a.test', 'acme', ?)").run(record);
    expect((await store.get("a.test")).acme).toBeNull();
    await store.putCertificate("a.test", "acme", await issue(["a.test"]));
    expect((await store.get("a.test")).acme).not.toBeNull();
  },
);

test("a withdrawn certificate whose record has a future time is removed after the usual wait", async () => {
  const { store, database } = memoryCertificateStore();
  await store.putCertificate("a.test", "uploaded", await issue(["a.test"]), { importedBy: "k8s" });
  database
    .prepare(
      "UPDATE patina_certificates SET record = json_set(record, '$.at', ?) WHERE kind = 'uploaded'",
    )
    .run(BigInt(Date.now() + 365 * DAY_MS));
  const isStoredAfter = async (beforeMs: number) => {
    await store.withdraw("k8s", "a.test", beforeMs);
    return (await store.get("a.test")).uploaded !== null;
  };
  expect([await isStoredAfter(0), await isStoredAfter(0)]).toEqual([true, true]);
  expect(await isStoredAfter(Date.now() + 60_000)).toBe(false);
});
