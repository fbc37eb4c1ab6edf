/** Tests several hosts' `ClusterTokens`, which share one SQLite table and an in-memory network. */
import { hash, X509Certificate } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterEach, beforeEach, expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { CompletenessState } from "#replica/core/recovery/completeness.ts";
import { createCertificateAuthority } from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import type { Statement } from "#replica/types.ts";
import { DirectNetwork } from "../../../direct-network-fixture.ts";
import { signRecord } from "../../../signed-record.ts";
import type { TokenInfo } from "../../../token-info.ts";
import { ClusterTokens, type ClusterTokensOptions } from "./cluster-tokens.ts";
import { signRow } from "./token-rows.ts";

const [CA, NEXT_CA] = [await createCa(), await createCa()];
const SCHEMA = new URL("../../../../../replica/schema/patina_tokens.sql", import.meta.url);
const ADMIN: TokenInfo = {
  name: "a",
  scope: "admin",
  created_at: 1,
  expires_at: null,
  cluster: true,
};
const GRANT = { app: "shop", hostnames: [], networks: [], hosts: [], machine_prefix: "" };
const POLL = { timeout: 60_000 };
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });

let directory: string;
let database: Database.Database;
let network: DirectNetwork;
let watchers: ((text: string) => void)[];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "patina-cluster-tokens-"));
  database = new Database(":memory:").exec(readFileSync(SCHEMA, "utf8"));
  network = new DirectNetwork();
  watchers = [];
  trust(CA);
});

afterEach(() => rmSync(directory, { recursive: true }));

test("a row is ignored unless a trusted CA has signed it for that hash, with only known fields", async () => {
  const signer = await startSigner();
  const { secret } = await signer.create(ADMIN, []);
  const [, , genuine = ""] = rowsOf(secret)[0] ?? [];
  const recordOf = (forged: string, token: object = ADMIN) => ({ id: idOf(forged), token });
  const [label, , signature] = genuine.split(".");
  const edited = Buffer.from(JSON.stringify(recordOf("edited"))).toString("base64url");
  write([
    insert("copied", genuine),
    insert("edited", `${label}.${edited}.${signature}`),
    insert("other CA", signRecord("patina-token1", recordOf("other CA"), NEXT_CA.keyPem)),
    signRow(recordOf("own pin"), NEXT_CA),
    insert("identity", signRecord("patina-host1", recordOf("identity"), CA.keyPem)),
    signRow(recordOf("newer", { ...ADMIN, only_from: "192.0.2.1" }), CA),
    signRow(recordOf("valid", { ...ADMIN, name: "valid" }), CA),
    { sql: "INSERT INTO patina_tokens VALUES ('signer:evil', ?, ?)", params: [CA.pin, genuine] },
  ]);
  const member = await start("member");
  expect(member.list().map(({ name }) => name)).toEqual(["a", "valid"]);
  expect(member.listSigners()).toEqual(["signer"]);
});

test("a revocation that only a host's file has still applies after a restart", async () => {
  const signer = await startSigner();
  const { secret } = await signer.create(ADMIN, []);
  const backup = database.serialize();
  await signer.revoke("a");
  signer.stop();
  database = new Database(backup);
  const restarted = await startSigner();
  expect(restarted.find(secret)).toBeNull();
  await expect.poll(() => rowsOf(secret).map(([, kind]) => kind), POLL).toEqual(["revoked"]);
});

test("restored and new hosts reject tokens until the operator confirms them on one host", async () => {
  const lost = await startSigner();
  const { secret } = await lost.create(ADMIN, []);
  lost.stop();
  const restored = await startSigner({ isRestored: true });
  const joined = await start("joined");
  for (const host of [restored, joined]) expect(() => host.find(secret)).toThrow("tokens confirm");
  await expect(restored.create({ ...ADMIN, name: "b" }, [])).rejects.toThrow("tokens confirm");
  expect(await restored.confirm()).toBe(true);
  await expect.poll(() => joined.find(secret), POLL).toMatchObject(ADMIN);
});

test("a surviving member confirms a restored host only once that host has its revocations", async () => {
  const survivor = await startSigner();
  const kept = await survivor.create(ADMIN, []);
  const revoked = await survivor.create({ ...ADMIN, name: "b" }, []);
  const backup = new Database(database.serialize());
  await survivor.revoke("b");
  let source = backup;
  const restored = await start("restored", { isRestored: true }, () => source);
  expect(() => restored.find(revoked.secret)).toThrow("tokens confirm");
  source = database;
  notify([idOf(revoked.secret)]);
  await expect.poll(() => restored.find(kept.secret), POLL).toMatchObject(ADMIN);
  expect(restored.find(revoked.secret)).toBeNull();
});

test("a first host that restarts while other members are down waits for a sync", async () => {
  const before = await startSigner();
  const { secret } = await before.create(ADMIN, []);
  before.stop();
  const completeness = { state: "alone" as CompletenessState };
  const only = await startSigner({ completeness });
  expect(only.find(secret)).toMatchObject(ADMIN);
  only.stop();
  const first = await startSigner({ completeness, listOthers: () => listing("down", false) });
  expect(() => first.find(secret)).toThrow("has not synced");
  completeness.state = "complete";
  expect(first.find(secret)).toMatchObject(ADMIN);
});

test("a revocation names a live member that does not confirm it, and applies without its row", async () => {
  const signer = await startSigner({
    listOthers: async () => [
      ...(await listing("down", false)),
      ...(await listing("lagging", true)),
      ...(await listing("old", true)),
    ],
  });
  write([signRow({ id: idOf("secret"), token: ADMIN }, CA)]);
  await expect.poll(() => signer.list(), POLL).toHaveLength(1);
  await signer.confirm();
  const copy = new Database(database.serialize());
  const lagging = await start("lagging", {}, () => copy);
  network.join("old");
  expect(lagging.find("secret")).toMatchObject(ADMIN);
  expect(await signer.revoke("a")).toEqual({
    revoked: ["a"],
    unconfirmed: ["old"],
    offline: ["down"],
  });
  expect(lagging.find("secret")).toBeNull();
}, 60_000);

test("a signer signs the tokens with a new CA, so that they outlast the old one", async () => {
  let keys = [CA];
  const signer = await startSigner({ loadKeys: () => Promise.resolve(keys) });
  const { secret } = await signer.create(ADMIN, []);
  const revoked = await signer.create({ ...ADMIN, name: "b" }, []);
  const [[, , oldRow = ""] = []] = rowsOf(revoked.secret);
  await signer.revoke("b");
  write([insert(revoked.secret, oldRow)]);
  keys = [CA, NEXT_CA];
  trust(CA, NEXT_CA);
  await expect.poll(() => rowsOf(secret), POLL).toHaveLength(2);
  trust(NEXT_CA);
  const member = await start("member");
  expect(member.list().map(({ name }) => name)).toEqual(["a"]);
  expect(member.listSigners()).toEqual(["signer"]);
});

test("a member that joins later knows that a token's app was protected, until its owner removes the rules", async () => {
  const signer = await startSigner();
  const { secret } = await signer.create({ ...ADMIN, scope: "app", ...GRANT }, []);
  signer.recordApps(new Map([["shop", { isProtected: true, isOwn: true }]]));
  await expect.poll(() => rowsOf(secret), POLL).toHaveLength(2);
  const member = await start("member");
  const wasProtected = () => member.appTokens[0]?.wasProtected?.();
  expect(wasProtected()).toBe(true);
  signer.recordApps(new Map([["shop", { isProtected: false, isOwn: true }]]));
  await expect.poll(wasProtected, POLL).toBe(false);
});

test("a cluster without tokens writes no row and sends no message", async () => {
  const signer = await startSigner();
  await start("member");
  expect(await signer.confirm()).toBe(false);
  expect([database.prepare("SELECT * FROM patina_tokens").all(), network.sent]).toEqual([[], []]);
});

type Overrides = Partial<ClusterTokensOptions> & { completeness?: { state: CompletenessState } };

function startSigner(overrides: Overrides = {}): Promise<ClusterTokens> {
  return start("signer", { loadKeys: () => Promise.resolve([CA]), ...overrides });
}

/** Starts a host that reads `source`, and resolves once it has read all rows. */
async function start(node: string, overrides: Overrides = {}, source = () => database) {
  const store = {
    select: async (sql: string, params: unknown[]) => source().prepare(sql).raw().all(params),
    watchTable: async (_: string, { onLines }: { onLines(this: void, text: string): void }) => {
      watchers.push(onLines);
      return { close: () => undefined };
    },
  };
  const tokens = new ClusterTokens({
    node,
    replica: {
      direct: network.join(node),
      store: store as never,
      publish: async (statements) => write(statements),
      completeness: overrides.completeness ?? { state: "complete" },
    },
    synced: Promise.resolve(),
    isRestored: false,
    listOthers: () => Promise.resolve([]),
    caFile: join(directory, "ca.pem"),
    revocationsPath: join(directory, node),
    loadKeys: null,
    log,
    ...overrides,
  });
  onTestFinished(() => tokens.stop());
  await tokens.start(() => Promise.resolve());
  await tokens.loaded;
  return tokens;
}

function write(statements: readonly Statement[]): true {
  for (const { sql, params } of statements) database.prepare(sql).run(params);
  notify(database.prepare("SELECT id FROM patina_tokens").pluck().all());
  return true;
}

function notify(ids: readonly unknown[]): void {
  const text = ids.map((id) => JSON.stringify({ notify: ["update", [id]] })).join("\n");
  for (const watcher of watchers) watcher(text);
}

function insert(secret: string, record: string): Statement {
  return {
    sql: "INSERT INTO patina_tokens VALUES (?, ?, ?)",
    params: [idOf(secret), CA.pin, record],
  };
}

function rowsOf(secret: string): string[][] {
  return database
    .prepare("SELECT * FROM patina_tokens WHERE id = ?")
    .raw()
    .all(idOf(secret)) as string[][];
}

function idOf(secret: string): string {
  return hash("sha256", secret);
}

function listing(name: string, isUp: boolean) {
  return Promise.resolve([{ name, actorId: name, kind: "edge", isUp, address: "" }]);
}

function trust(...authorities: readonly { certificatePem: string }[]): void {
  writeFileSync(join(directory, "ca.pem"), authorities.map((one) => one.certificatePem).join("\n"));
}

async function createCa() {
  const pems = await createCertificateAuthority({ nowMs: Date.now(), commonName: "test" });
  return { ...pems, pin: pinOf(new X509Certificate(pems.certificatePem).publicKey) };
}
