/**
 * A schema with double-quoted strings, through every process that parses it. Each command runs in a new
 * process, because SQLite's setting for such strings applies to a whole process.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { rows, transact } from "./corrosion-fixture.ts";
import { runPatina } from "../../support/process-fixture.ts";

const SCHEMA = `
CREATE TABLE t (id INT NOT NULL PRIMARY KEY, name TEXT NOT NULL DEFAULT "" CHECK (name <> "root"));
CREATE INDEX named ON t (name) WHERE name <> "";`;

let cluster: Cluster;
let host: TestHost;

beforeAll(async () => {
  const checkpoints = { target: "checkpoints", every_secs: 1, keep: 1, boot: false };
  const config = { db: { schema_paths: ["t.sql"] }, checkpoints };
  cluster = await Cluster.create([{ name: "worker", kind: "worker", config }]);
  host = cluster.host("worker");
  writeFileSync(join(host.folder, "t.sql"), SCHEMA);
  mkdirSync(join(host.folder, "checkpoints"));
  await cluster.start("worker");
});

afterAll(() => cluster.close());

test("transactions, queries and subscriptions accept double-quoted strings", async () => {
  await transact(host, ['INSERT INTO t (id, name) VALUES (1, "one")']);
  expect(await rows(host, 'SELECT "name", "text" FROM t WHERE name = "one"')).toBe(
    '{"row":[1,["one","text"]]}',
  );
  const { body } = await fetch(`http://${host.apiAddress}/v1/subscriptions`, {
    method: "POST",
    headers: { ...host.authorization, "content-type": "application/json" },
    body: JSON.stringify('SELECT id FROM t WHERE name = "two"'),
  });
  let text = "";
  let isUpdated = false;
  for await (const part of body!.pipeThrough(new TextDecoderStream())) {
    if ((text += part).includes('"change":')) break;
    if (isUpdated || !text.includes('"eoq":')) continue;
    await transact(host, ['UPDATE t SET name = "two"']);
    isUpdated = true;
  }
  expect(text).toContain('{"change":["insert",1,[1],1]}');
});

test("scheduled checkpoints, check, schema plan, backup and restore accept the schema", async () => {
  await host.logged("checkpoint-taken");
  await host.end();
  const backup = join(host.folder, "backup.db");
  for (const command of [
    ["check", "--agent"],
    ["schema", "plan", join(host.folder, "t.sql")],
    ["backup", backup],
    ["restore", backup, "--yes"],
  ]) {
    const { code, stderr } = await runPatina([...command, "--config", host.configFile]);
    expect(code, stderr).toBe(0);
  }
});
