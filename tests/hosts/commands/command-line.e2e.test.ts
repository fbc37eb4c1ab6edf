/** Tests the CLI commands against a running worker host. */
import { X509Certificate } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { decodeChange } from "#replica/core/wire/changeset-codec.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina, type CommandOutcome } from "../../support/command-fixture.ts";
import { runPatina } from "../../support/process-fixture.ts";

const TOKEN = "a-token-of-the-test";
/** Root can assign files to any group. Other users can only use a group that they belong to. */
const GROUP = process.getuid?.() === 0 ? 4711 : (process.getgid?.() ?? 0);
let cluster: Cluster;
let worker: TestHost;
let guarded: TestHost;

beforeAll(async () => {
  const tls = { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem" };
  const api = { authz: { "bearer-token": TOKEN }, tls };
  const db = { group: GROUP };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker" },
    { name: "guarded", kind: "worker", bootstrap: ["worker"], config: { api, db } },
  ]);
  worker = cluster.host("worker");
  guarded = cluster.host("guarded");
  await cluster.start("worker", "guarded");
});

afterAll(async () => {
  await cluster.close();
});

describe("db", () => {
  test("lock blocks writes but not reads while its command runs, and returns the command's exit code", async () => {
    const write = [
      "exec",
      "INSERT INTO apps (id) VALUES ('locked')",
      "--config",
      worker.configFile,
    ];
    const asked = join(worker.folder, "asked");
    // The command holds the lock until the test creates this file.
    const line = `until [ -e "${asked}" ]; do sleep 0.05; done; exit 7`;
    const locked = runPatina(["db", "lock", line, "--config", worker.configFile]);
    const holds = (): boolean => {
      const database = new Database(worker.databaseFile, { timeout: 0 });
      try {
        database.exec("BEGIN IMMEDIATE");
        return false;
      } catch {
        return true;
      } finally {
        database.close();
      }
    };
    await until("the database is locked", () => Promise.resolve(holds()));
    const query = ["query", "SELECT count(*) FROM apps", "--config", worker.configFile];
    expect(await callPatina(query)).toMatchObject({ code: EXIT.ok, stdout: "0\n" });
    const written = callPatina(write);
    writeFileSync(asked, "");
    expect((await locked).code).toBe(7);
    expect((await written).code).toBe(EXIT.ok);
  });

  test("sample-changes writes recent changes to files in their uncompressed wire encoding", async () => {
    const folder = join(worker.folder, "samples");
    const insert =
      "INSERT INTO apps (id, name) SELECT 'a' || value, 'text' FROM generate_series(1, 500)";
    expect((await callPatina(["exec", insert, "--config", worker.configFile])).code).toBe(EXIT.ok);
    const sample = ["db", "sample-changes", "--out", folder, "--limit", "20"];
    const ending = await callPatina([...sample, "--config", worker.configFile]);
    const files = readdirSync(folder);
    expect(files.length).toBeGreaterThan(1);
    expect(ending.stdout).toBe(`${folder}: ${files.length} changes were exported as samples\n`);
    const changes = files.map((file) => decodeChange(readFileSync(join(folder, file))));
    const rows = changes.flatMap((one) => (one.ok ? one.value : []));
    expect(rows).toHaveLength(files.length);
    const keys = rows.flatMap((one) => (one.kind === "full" ? one.changes : []));
    expect(
      new Set(keys.map(({ pk }) => Buffer.from(pk).toString("hex"))).size,
    ).toBeGreaterThanOrEqual(500);
  });

  test("lock fails if the database does not exist", async () => {
    const missing = join(worker.folder, "missing.db");
    const ending = await callPatina(["--db-path", missing, "db", "lock", "true"]);
    expect(ending.code).not.toBe(EXIT.ok);
    expect(ending.stderr).toContain(`there is no database at ${missing}`);
  });
});

describe("check", () => {
  test("prints the effective config, and how each listener is protected", async () => {
    const ending = await callPatina(["check", "--config", worker.configFile]);
    expect(ending.code).toBe(EXIT.ok);
    expect(JSON.parse(ending.stdout)).toMatchObject({
      replica: { node: "worker" },
      gossip: { addr: worker.gossip },
      proxy: { attempts_max: 4 },
    });
    const { listeners } = await worker.logged("listeners");
    const [gossip = {}] = (listeners as object[]).filter(
      (one) => "name" in one && one.name === "gossip",
    );
    expect(gossip).toMatchObject({ address: worker.gossip, protectedBy: "client certificates" });
    const row = ending.stderr.split("\n").find((line) => line.startsWith("gossip "));
    for (const fact of Object.values(gossip)) expect(row).toContain(fact);
  });

  test("prints the memory budget, and warns about a setting that exceeds it", async () => {
    const sizes = ["proxy.memory_budget_bytes=512MiB", "cache.bytes_max=1GiB"];
    const { stderr } = await callPatina([
      "check",
      "--config",
      worker.configFile,
      "--set",
      ...sizes,
    ]);
    expect(stderr).toMatch(/^cache +1075 MiB +cache\.bytes_max = "1024MiB"$/m);
    expect(stderr).toMatch(/^memory budget +512 MiB +proxy\.memory_budget_bytes$/m);
    expect(stderr).toMatch(/^warning: the edge may need .* lower .*cache\.bytes_max/m);
  });

  test("reports an invalid --set override with the name of the flag", async () => {
    const args = ["check", "--config", worker.configFile, "--set", "log.level=loud"];
    const ending = await callPatina(args);
    expect(ending.code).toBe(EXIT.config);
    expect(ending.stderr).toMatch(/^patina: --set log\.level: log\.level: found "loud"; allowed: /);
  });

  test("gives flags priority over environment variables", async () => {
    const env = { PATINA__LOG__LEVEL: "warn", PATINA__GOSSIP__MAX_MTU: "1400" };
    const args = ["check", "--config", worker.configFile, "--set", "log.level=error"];
    const ending = await runPatina(args, { env });
    expect(JSON.parse(ending.stdout)).toMatchObject({
      log: { level: "error" },
      gossip: { max_mtu: 1400 },
    });
  });
});

describe("publish", () => {
  test("publishes machines from a file and reports which ones changed", async () => {
    const file = join(cluster.folder, "machines.json");
    writeFileSync(file, JSON.stringify([machine("one"), { ...machine("two"), colour: "red" }]));
    const publish = ["publish", file, "--config", worker.configFile];
    const ending = await callPatina(publish);
    expect(ending).toMatchObject({
      code: EXIT.ok,
      stdout: expect.stringMatching(/^one: version \d+\ntwo: version \d+\n$/),
      stderr: expect.stringMatching(/^two: .*colour/),
    });
    expect((await callPatina(publish)).stdout).toBe("one: no change\ntwo: no change\n");
  });

  test("reads stdin, stops at the first rejected document and reports its position", async () => {
    const bad = { ...machine("bad"), services: [{ name: "web", address: "nowhere" }] };
    const stdin = JSON.stringify([machine("good"), bad, machine("never")]);
    const ending = await runPatina(["publish", "-", "--config", worker.configFile], { stdin });
    expect(ending.stdout).toMatch(/^good: version \d+\n$/);
    expect(lineOf(ending)).toMatch(/bad \(2 of 3\).*422.*services\.0\.address/);
    expect((await worker.api("GET", "/v1/machines/never")).status).toBe(404);
  });

  test("reports a JSON syntax error in the file", async () => {
    const file = join(cluster.folder, "broken.json");
    writeFileSync(file, '{"id": "x",');
    const ending = await callPatina(["publish", file]);
    expect(ending.code).toBe(EXIT.config);
    expect(lineOf(ending)).toContain("JSON");
  });
});

describe("exec and query", () => {
  test("write and read rows, with parameters and column names", async () => {
    const at = ["--api-addr", worker.apiAddress, "--config", worker.configFile];
    const insert = "INSERT INTO apps (id, name, node_id) VALUES (?, ?, 'worker')";
    const written = await callPatina([
      "exec",
      insert,
      ...at,
      "--param",
      "shop",
      "--param",
      "The shop",
    ]);
    expect(written).toMatchObject({
      code: EXIT.ok,
      stdout: "Rows affected: 1\n",
    });
    const select = "SELECT id, name FROM apps WHERE id = ?";
    const read = await callPatina(["query", ...at, "--columns", "--param", "shop", select]);
    expect(read).toMatchObject({ code: EXIT.ok, stdout: "id|name\nshop|The shop\n" });
  });

  test("print values as Corrosion does: NULL as an empty string and blobs in hexadecimal", async () => {
    const select = "SELECT NULL, 9007199254740993, 1.5, 2.0, 'a|b', x'00ff', x''";
    const read = await callPatina(["query", select, "--config", worker.configFile]);
    expect(read.stdout).toBe("|9007199254740993|1.5|2|a|b|x'00ff'|x''\n");
  });

  test("reject a query that writes, or an invalid statement, with a one-line error", async () => {
    const at = ["--api-addr", worker.apiAddress, "--config", worker.configFile];
    const endings = [
      await callPatina(["query", "DELETE FROM apps", ...at]),
      await callPatina(["exec", "INSERT INTO nowhere VALUES (1)", ...at]),
    ];
    for (const ending of endings) {
      expect(ending.code).toBe(EXIT.refused);
      expect(lineOf(ending)).toMatch(/^patina: /);
    }
    expect(endings[1]?.stderr).toBe(
      "patina: the API returned 500: statement 1: no such table: nowhere\n",
    );
  });

  test("require a token, and the CA certificate if the API uses HTTPS", async () => {
    const authority = ["--api-ca", join(guarded.folder, "ca.pem")];
    const query = ["query", "SELECT 1", "--api-addr", guarded.apiAddress];
    const refused = await callPatina([...query, ...authority]);
    expect(refused.code).toBe(EXIT.refused);
    expect(lineOf(refused)).toMatch(/401.*patina tokens admin.*PATINA_API_TOKEN/);
    expect((await callPatina([...query, ...authority, "--token", TOKEN])).stdout).toBe("1\n");
    const byScheme = ["query", "SELECT 1", "--api-addr", `https://${guarded.apiAddress}`];
    for (const without of [query, byScheme]) {
      const ending = await callPatina([...without, "--token", TOKEN]);
      expect(ending.code).toBe(EXIT.unreachable);
      expect(lineOf(ending)).toContain("--api-ca");
    }
    const byConfig = ["query", "SELECT 1", "--config", guarded.configFile];
    expect((await callPatina(byConfig)).stdout).toBe("1\n");
    const nowhere = await callPatina([...query, "--api-ca", join(cluster.folder, "nowhere")]);
    expect([nowhere.code, lineOf(nowhere)]).toEqual([
      EXIT.config,
      expect.stringContaining("ENOENT"),
    ]);
  });

  test("report an unreachable API and suggest --api-addr", async () => {
    const ending = await callPatina(["query", "SELECT 1", "--api-addr", "127.0.0.1:1"]);
    expect(ending.code).toBe(EXIT.unreachable);
    expect(lineOf(ending)).toMatch(/127\.0\.0\.1:1: ECONNREFUSED.*--api-addr/);
  });
});

test("files written by a replica and its commands are accessible only to their owner", async () => {
  const plain = join(worker.folder, "copy.db");
  const backup = ["backup", plain, "--config", worker.configFile];
  expect(await callPatina(backup)).toMatchObject({ code: EXIT.ok });
  const written = readdirSync(worker.folder);
  const known = [
    "patina.db",
    "patina.db-wal",
    "patina.db-shm",
    "patina.db.run",
    "patina.db.admin-token",
    "copy.db",
    "state",
  ];
  expect(written).toEqual(expect.arrayContaining(known));
  expect(readableByOthers(worker.folder)).toEqual([]);
});

test("db.group can read the database, the WAL and the WAL index, and nothing else", () => {
  const names = readdirSync(guarded.folder, { recursive: true, encoding: "utf8" });
  const ofGroup = names.filter((name) => {
    const { gid, mode } = statSync(join(guarded.folder, name));
    return gid === GROUP && (mode & 0o777) === 0o640;
  });
  expect(ofGroup.toSorted()).toEqual(["patina.db", "patina.db-shm", "patina.db-wal"]);
  expect(readableByOthers(guarded.folder).toSorted()).toEqual(ofGroup.toSorted());
});

test("checkpoints list and verify work, and verify names a damaged checkpoint", async () => {
  const folder = join(cluster.folder, "checkpoints/");
  const at = [folder, "--config", worker.configFile];
  expect(await callPatina(["backup", ...at])).toMatchObject({ code: EXIT.ok });
  expect(readableByOthers(folder)).toEqual([]);
  const listed = await callPatina(["checkpoints", "list", ...at]);
  expect(listed.stdout).toMatch(
    /^checkpoint-\S+ +\S+ KiB +database \S+ KiB +cluster 0 +actor \S+\n$/,
  );
  const verified = await callPatina(["checkpoints", "verify", ...at]);
  expect(verified.stdout).toMatch(/^\S+: OK, database size \S+ KiB\n$/);
  const [name = ""] = readdirSync(folder);
  const older = name.replace(/-\d{8}T/, "-20200101T");
  const bytes = readFileSync(join(folder, name));
  writeFileSync(join(folder, older), bytes.subarray(0, bytes.length - 1));
  const all = await callPatina(["checkpoints", "verify", "--all", ...at]);
  expect(all.stdout.split("\n")[0]).toContain(`${name}: OK`);
  expect(all.stdout.split("\n")[1]).toContain(older);
  expect([all.code, lineOf(all)]).toEqual([
    EXIT.copyUnusable,
    "patina: 1 of 2 checkpoints failed verification and cannot be restored",
  ]);
});

describe("tls", () => {
  test("generates a CA, a server certificate and a client certificate, with keys of mode 0600", async () => {
    const out = join(cluster.folder, "certificates");
    const steps = [
      ["tls", "ca", "generate", "--out", out],
      ["tls", "server", "generate", "127.0.0.1", "--ca", out, "--out", out],
      ["tls", "client", "generate", "--ca", out, "--out", out],
    ];
    for (const step of steps) expect(await callPatina(step)).toMatchObject({ code: EXIT.ok });
    for (const key of ["ca.key", "server.key", "client.key"]) {
      expect(statSync(join(out, key)).mode & 0o777).toBe(0o600);
    }
  });

  test("binds certificates to the actor ID from actor init", async () => {
    const folder = join(cluster.folder, "bound");
    const init = ["actor", "init", "--db-path", join(folder, "patina.db")];
    const first = await callPatina(init);
    const actor = first.stdout.trim();
    expect(actor).toMatch(/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/);
    expect((await callPatina(init)).stdout).toBe(first.stdout);
    await callPatina(["tls", "ca", "generate", "--out", folder]);
    const flags = ["--actor", actor, "--ca", folder, "--out", folder];
    await callPatina(["tls", "server", "generate", "127.0.0.1", ...flags]);
    await callPatina(["tls", "client", "generate", ...flags]);
    for (const file of ["server.pem", "client.pem"]) {
      const { subjectAltName } = new X509Certificate(readFileSync(join(folder, file)));
      expect(subjectAltName).toContain(`URI:urn:uuid:${actor}`);
    }
    const wrong = await callPatina(["tls", "client", "generate", "--actor", "me", "--out", folder]);
    expect([wrong.code, lineOf(wrong)]).toEqual([
      EXIT.config,
      expect.stringContaining("Expected a UUID"),
    ]);
  });

  test("does not overwrite a CA, and explains how to create a missing one", async () => {
    const out = join(cluster.folder, "once");
    await callPatina(["tls", "ca", "generate", "--out", out]);
    const again = await callPatina(["tls", "ca", "generate", "--out", out]);
    expect(again.code).toBe(EXIT.config);
    expect(lineOf(again)).toContain("ca.pem already exists");
    const nowhere = join(cluster.folder, "nowhere");
    const orphan = await callPatina(["tls", "client", "generate", "--ca", nowhere]);
    expect(orphan.code).toBe(EXIT.certificateUnreadable);
    expect(lineOf(orphan)).toContain("patina tls ca generate");
  });
});

test("demo does not wipe a directory with unrelated files without --yes", async () => {
  const folder = join(cluster.folder, "precious");
  mkdirSync(folder);
  writeFileSync(join(folder, "letters"), "dear");
  const ending = await callPatina(["demo", "--once", "--folder", folder]);
  expect(ending).toMatchObject({ code: EXIT.config, stderr: expect.stringContaining("--yes") });
  expect(ending.stderr).toContain(`deletes everything in ${folder}`);
  expect(readFileSync(join(folder, "letters"), "utf8")).toBe("dear");
});

test.each([
  ["a command that does not exist", ["rn"], /patina --help/],
  ["a config file without its flag", ["run", "edge.toml"], /--config edge\.toml\)\n$/],
  [
    "a directory path below a regular file",
    ["tls", "ca", "generate", "--out", "package.json/x"],
    /^patina: ENOTDIR/,
  ],
])("%s prints a helpful error and exits with 2", async (_mistake, args, answer) => {
  const ending = await callPatina(args);
  expect(ending).toMatchObject({ code: EXIT.config, stderr: expect.stringMatching(answer) });
});

test("stalls show with an unknown ID suggests the command that lists stalls", async () => {
  const ending = await callPatina(["stalls", "show", "none", "--config", worker.configFile]);
  expect([ending.code, lineOf(ending)]).toEqual([
    EXIT.config,
    expect.stringContaining("run patina stalls to list"),
  ]);
});

function machine(id: string): Record<string, unknown> {
  const services = [{ name: "web", address: "127.0.0.1:1" }];
  return { id, app: "cli", region: "test", state: "started", services };
}

/** Returns the single line of stderr. Several lines get a marker, so that the assertion fails. */
function lineOf({ stderr }: Pick<CommandOutcome, "stderr">): string {
  const lines = stderr.trim().split("\n");
  return lines.length === 1 ? (lines[0] ?? "") : `SEVERAL:\n${stderr}`;
}

/** Lists the files and directories in `folder` that have any group or world permissions. */
function readableByOthers(folder: string): string[] {
  const names = readdirSync(folder, { recursive: true, encoding: "utf8" });
  return names.filter((name) => (statSync(join(folder, name)).mode & 0o077) !== 0);
}
