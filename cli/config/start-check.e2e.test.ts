import { execFileSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, onTestFinished, test } from "vitest";
import { writeEffectiveConfig } from "#proxy/process/effective-config.ts";
import { exitCodeOf } from "#proxy/process/exit-code-of.ts";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import { lockStore, openDatabase } from "#replica/store/database.ts";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueServerCertificate,
  type CertificatePems,
} from "#replica/driver/certificates/certificates.ts";
import { write } from "#replica/store/store-fixture.ts";
import { Store } from "#replica/store/store.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { claimStateFolder } from "#watchdog/supervisor/state-folder.ts";
import { loadConfig, stateFolderOf } from "./config-file.ts";
import { overridesFromFlags } from "./overrides.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { checkStart, type StartFindings } from "./start-check.ts";

let folder: string;

beforeEach(async () => {
  folder = mkdtempSync(join(tmpdir(), "patina-check-"));
  const nowMs = Date.now();
  const authority = await createCertificateAuthority({ nowMs });
  save("ca", authority);
  save("server", await issueServerCertificate(authority, { nowMs, addresses: ["127.0.0.1"] }));
  const lastYear = { nowMs: nowMs - 31_536_000_000, validityDays: 30 };
  save("client", await issueClientCertificate(authority, lastYear));
  writeFileSync(join(folder, "patina.toml"), CONFIG);
});

afterEach(() => {
  rmSync(folder, { recursive: true, force: true });
});

test("checkStart finds no problems on a correctly configured host and creates no files", async () => {
  const before = readdirSync(folder);
  const { problems, warnings, running } = await check();
  expect([problems, running]).toEqual([[], null]);
  expect(warnings).toEqual([`${join(folder, "client.pem")}: the certificate has expired`]);
  expect(readdirSync(folder)).toEqual(before);
});

test("checkStart warns if the gossip certificate lacks the host's address", async () => {
  const { problems, warnings } = await check("gossip.addr=127.0.0.2:0");
  expect(problems).toEqual([]);
  expect(warnings).toContainEqual(expect.stringContaining("cert_file does not name 127.0.0.2,"));
});

test("checkStart reports all problems together, in startup order", async () => {
  const port = await takePort();
  mkdirSync(join(folder, "schema"));
  writeFileSync(join(folder, "schema", "SHOP.SQL"), "CREATE TABLE shop (id)");
  writeFileSync(join(folder, "file"), "");
  const { problems, warnings } = await check(
    "db.group=no-such-group",
    "watchdog.state_folder=file/state",
    `proxy.http=127.0.0.1:${port}`,
    "proxy.access_log=nowhere/log",
    'proxy.tls={"addr":"127.0.0.1:0","certificates":[{"cert_file":"a.pem","key_file":"a.key"}]}',
    'db.schema_paths=["nowhere","schema"]',
    "gossip.tls.key_file=client.key",
    'gossip.bootstrap=["[::1]:1"]',
    "admin.path=file",
    "proxy.connections_max=2000000000",
  );
  expect(problems.map(({ message }) => message)).toEqual([
    "db.group: group no-such-group does not exist on this host",
    expect.stringMatching(/^watchdog\.state_folder cannot be written: .*file is not a directory/),
    `cannot listen on 127.0.0.1:${port} (http): the port is in use`,
    expect.stringMatching(/^proxy\.access_log cannot be written: ENOENT/),
    expect.stringMatching(/^proxy\.tls\.certificates: .*a\.pem: ENOENT/),
    expect.stringMatching(/^db\.schema_paths: ENOENT.*nowhere/),
    expect.stringMatching(/SHOP\.SQL:1: table "shop": a primary key is required/),
    "gossip.tls: the server key does not match the server certificate",
    expect.stringMatching(/file exists and is not a socket/),
  ]);
  const foreignKey = problems.find(({ message }) => message.startsWith("gossip.tls"));
  expect(exitCodeOf(foreignKey?.code ?? "")).toBe(EXIT.certificateUnreadable);
  expect(warnings).toEqual([
    expect.stringMatching(/^gossip\.bootstrap: ::1: not an IPv4 address/),
    expect.stringMatching(/allows only \d+ client connections, .*proxy\.connections_max/),
  ]);
});

test.each([
  ["only cr-sqlite rejects", "CREATE TABLE u (id INT NOT NULL PRIMARY KEY, a DEFAULT word)", /"u"/],
  ["needs an empty table", ", at DEFAULT CURRENT_TIMESTAMP", /non-constant default/],
  ["fails on a stored value", "CREATE INDEX i ON t (json_extract(a, '$.b'))", /malformed JSON/],
])(
  "a schema change that %s is reported with the same error as at startup",
  async (_, change, reason) => {
    const [path, file] = [join(folder, "patina.db"), join(folder, "t.sql")];
    const open = (): Store => {
      const schemaFiles = readSchemaFiles([file]);
      const extensions = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
      const clocks = { nowMs: () => performance.now(), wallMs: () => Date.now() };
      return new Store({ path, nodeId: "n", schemaFiles, ...extensions }, clocks);
    };
    const table = "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, a TEXT, b BLOB";
    writeFileSync(file, `${table})`);
    const store = open();
    write(store, "INSERT INTO t VALUES (9007199254740993, 'text', x'00')");
    store.close();
    expect((await check('db.schema_paths=["t.sql"]')).problems).toEqual([]);

    writeFileSync(file, change.startsWith(",") ? `${table}${change})` : `${table}); ${change}`);
    const { problems } = await check('db.schema_paths=["t.sql"]');
    expect(problems).toMatchObject([
      { code: "STORE_SCHEMA", message: expect.stringMatching(reason) },
    ]);
    expect(open).toThrow(problems[0]?.message);
  },
);

test("a locked or corrupt database is reported with the same exit code as at startup", async () => {
  const path = join(folder, "patina.db");
  const lock = lockStore(path);
  const owned = await check();
  lock.close();
  writeFileSync(path, "noise ".repeat(2_000));
  const damaged = await check();
  const codes = [owned, damaged].map(({ problems }) =>
    problems.map(({ code }) => exitCodeOf(code)),
  );
  expect(codes).toEqual([[EXIT.storeLocked], [EXIT.databaseCorrupt]]);
});

test("checkStart reads the actor and cluster ID of a closed database without leaving WAL files behind", async () => {
  const verify = "gossip.tls.verify_actor=true";
  const [missing] = (await check(verify)).problems;
  expect(missing?.message).toContain("patina actor init");
  const path = join(folder, "patina.db");
  const extensions = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
  const { actorId, close } = openDatabase({ path, clusterId: 7, ...extensions });
  close();
  const before = readdirSync(folder);
  const { problems } = await check(verify);
  expect(problems.map(({ message }) => message)).toEqual([
    expect.stringMatching(/^this database belongs to cluster 7, but gossip\.cluster_id is 0/),
    expect.stringContaining("gossip.tls: the server certificate names no actor"),
    expect.stringContaining("gossip.tls: the client certificate names no actor"),
  ]);
  const { problems: others } = await check(verify, "gossip.cluster_id=7");
  expect(others[0]?.message).toContain(`this replica is ${actorId}`);
  expect(readdirSync(folder)).toEqual(before);
});

test("world-readable files are reported with a chmod command that fixes them", async () => {
  const sub = join(folder, "it's here");
  mkdirSync(join(sub, "subscriptions"), { recursive: true });
  const path = join(sub, "patina.db");
  const extensions = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
  openDatabase({ path, ...extensions }).close();
  const files = [path, `${path}.run`, join(sub, "subscriptions", "one")];
  writeFileSync(join(sub, "subscriptions", "one"), "");
  for (const file of files) chmodSync(file, 0o644);
  chmodSync(`${path}.lock`, 0o600);
  const look = async (): Promise<readonly string[]> =>
    (await check(`db.path=${path}`)).warnings.filter((warning) => warning.includes("chmod"));
  // Other users cannot enter the temporary directory yet.
  expect(await look()).toEqual([]);
  chmodSync(folder, 0o755);
  const [warning = "", ...others] = await look();
  expect(others).toEqual([]);
  // Startup creates the WAL with the database's mode, before the operator runs the suggested
  // command.
  writeFileSync(`${path}-wal`, "");
  files.push(`${path}-wal`);
  execFileSync("sh", ["-c", warning.slice(warning.indexOf("chmod"))]);
  expect(files.filter((file) => (statSync(file).mode & 0o007) !== 0)).toEqual([]);
  expect(await look()).toEqual([]);
});

test("ports and locks held by a process with the same config are not reported as problems", async () => {
  const port = await takePort();
  const lock = lockStore(join(folder, "patina.db"));
  onTestFinished(() => void lock.close());
  const flag = `proxy.http=127.0.0.1:${port}`;
  const loaded = load([flag]);
  const stateFolder = stateFolderOf(loaded.config);
  const extensions = { extensionPath: "", deadlinePath: "" };
  const inherited = ["https"];
  writeEffectiveConfig({ mode: "edge", stateFolder, inherited, ...extensions, ...loaded });
  claimStateFolder(stateFolder);
  const running = { pid: process.pid, inherited };
  expect(await check(flag)).toMatchObject({ problems: [], running });
});

test("a running process's port is not a conflict after its listener is changed to a wildcard address", async () => {
  const [port, metrics, foreign] = [await takePort(), await takePort(), await takePort()];
  const socket = createSocket("udp4").bind(0, "127.0.0.1");
  await once(socket, "listening");
  onTestFinished(() => void socket.close());
  const flagsAt = (host: string) => [
    `proxy.http=${host}:${port}`,
    `gossip.addr=${host}:${socket.address().port}`,
    `telemetry.prometheus.addr=${host}:${metrics}`,
  ];
  const loaded = load(flagsAt("127.0.0.1"));
  const stateFolder = stateFolderOf(loaded.config);
  const extensions = { extensionPath: "", deadlinePath: "" };
  writeEffectiveConfig({ mode: "edge", stateFolder, ...extensions, ...loaded });
  claimStateFolder(stateFolder);
  expect((await check(...flagsAt("0.0.0.0"))).problems).toEqual([]);
  expect((await check(`proxy.http=0.0.0.0:${foreign}`)).problems).toMatchObject([
    { message: `cannot listen on 0.0.0.0:${foreign} (http): the port is in use` },
  ]);
});

test("the global replica and the gateway get the same checks as the regional side", async () => {
  const tls = {
    cert_file: "server.pem",
    key_file: "server.key",
    ca_file: "ca.pem",
    client: { cert_file: "client.pem", key_file: "client.key" },
  };
  const addr = "127.0.0.1:0";
  const global = [
    "replica.region=ams",
    `global=${JSON.stringify({ gossip: { addr, tls }, api: { addr }, gateway: { addr } })}`,
  ];
  const healthy = await check(...global);
  expect(healthy.problems).toEqual([]);
  expect(healthy.warnings).toContain(
    `global cluster: ${join(folder, "client.pem")}: the certificate has expired`,
  );
  const [gateway, api] = [await takePort(), await takePort()];
  writeFileSync(join(folder, "patina-global.db"), "noise ".repeat(2_000));
  chmodSync(join(folder, "patina-global.db"), 0o644);
  chmodSync(folder, 0o755);
  const { problems, warnings } = await check(
    ...global,
    "global.db.group=no-such-group",
    `global.gateway.addr=127.0.0.1:${gateway}`,
    `global.api.addr=127.0.0.1:${api}`,
    'global.db.schema_paths=["nowhere"]',
    "global.gossip.tls.key_file=client.key",
  );
  expect(problems.map(({ message }) => message)).toEqual([
    "global.db.group: group no-such-group does not exist on this host",
    `cannot listen on 127.0.0.1:${gateway} (gateway): the port is in use`,
    `cannot listen on 127.0.0.1:${api} (global-api): the port is in use`,
    expect.stringMatching(/^global\.db\.schema_paths: ENOENT/),
    expect.stringMatching(/^global cluster: .*patina-global\.db/),
    "global.gossip.tls: the server key does not match the server certificate",
  ]);
  expect(warnings).toContainEqual(expect.stringMatching(/chmod .*patina-global\.db/));
});

function save(name: string, { certificatePem, keyPem }: CertificatePems): void {
  writeFileSync(join(folder, `${name}.pem`), certificatePem);
  writeFileSync(join(folder, `${name}.key`), keyPem);
}

function load(flags: readonly string[]): ReturnType<typeof loadConfig> {
  const file = join(folder, "patina.toml");
  return loadConfig({ file, overrides: overridesFromFlags(flags) });
}

async function check(...flags: readonly string[]): Promise<StartFindings> {
  const { config } = load(flags);
  return await checkStart({ config, mode: "edge", stateFolder: stateFolderOf(config) });
}

/** Returns a port that stays in use until the test finishes. */
async function takePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  onTestFinished(() => void server.close());
  const address = server.address();
  return typeof address === "object" && address !== null ? address.port : 0;
}

const CONFIG = `
[gossip]
addr = "127.0.0.1:0"
[gossip.tls]
cert_file = "server.pem"
key_file = "server.key"
ca_file = "ca.pem"
client = { cert_file = "client.pem", key_file = "client.key" }
[api]
addr = "127.0.0.1:0"
[proxy]
connections_max = 10
http = "127.0.0.1:0"
[telemetry.prometheus]
addr = "127.0.0.1:0"
`;
