/**
 * Tests the migration steps in docs/operations/migrating-from-corrosion.md. The first test runs
 * Corrosion's quick start with `patina agent`, on the database of a stopped Corrosion node. The
 * second needs `PATINA_CORROSION_BIN`, and migrates one host of a cluster to Patina and back.
 */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { afterAll, beforeAll, expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { CorrosionNode, counts, hasCorrosion, insert, transact } from "./corrosion-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

let cluster: Cluster;

beforeAll(async () => {
  const names = ["a", "b", "one", "other"];
  cluster = await Cluster.create(names.map((name) => ({ name, kind: "worker" as const })));
});

afterAll(async () => {
  await cluster.close();
});

test.runIf(IS_FULL)(
  "both nodes of Corrosion's quick start run on one host, the first on its existing Corrosion database",
  async () => {
    const [a, b] = [cluster.host("a"), cluster.host("b")];
    writeFileSync(a.configFile, quickStart(a, []));
    writeFileSync(b.configFile, quickStart(b, [`[::1]:${a.ports.gossip}`]));
    writeFileSync(a.databaseFile, gunzipSync(readFileSync(NODE_FILE)));
    const flags = ["--self-actor-id", "--yes", "-c", a.configFile];
    const restored = await callPatina(["restore", a.databaseFile, ...flags]);
    expect(restored).toMatchObject({
      code: 0,
      stdout: `${a.databaseFile}: converted from Corrosion as actor ${NODE} (the ID under which this replica writes)\n`,
    });
    for (const host of [a, b]) host.start();
    for (const host of [a, b]) {
      await until(`${host.options.name} sees the other node as alive`, async () => {
        return (await host.status()).members.some(({ state }) => state === "alive");
      });
    }
    // Neither config sets a metrics address, so at most one node can bind the default port.
    const taken = [...a.log, ...b.log].filter(({ event }) => event === "metrics-port-taken");
    expect(taken[0]).toMatchObject({ level: "warn", port: expect.any(Number) });
    expect((await a.status()).actor).toBe(NODE);
    const title = "INSERT INTO todos (id, title) VALUES (?, ?)";
    const params = ["--param", "b-2", "--param", "written at b"];
    expect((await callPatina(["-c", b.configFile, "exec", ...params, title])).code).toBe(0);
    for (const host of [a, b]) {
      await until(`${host.options.name} has all rows`, async () => {
        const select = "SELECT title FROM todos ORDER BY id";
        const { stdout } = await callPatina(["-c", host.configFile, "query", select]);
        return stdout === "of a\ndone\nof b\nwritten at b\n";
      });
    }
    await Promise.all([a.end(), b.end()]);
  },
);

test.skipIf(!hasCorrosion)(
  "a host migrates from Corrosion to Patina and back, keeping its actor ID",
  async () => {
    const [one, other] = [cluster.host("one"), cluster.host("other")];
    const [node, neighbour] = [one, other].map((host) => {
      const bootstrap = [one, other].filter((each) => each !== host).map(({ gossip }) => gossip);
      const config = host.corrosionConfig({
        gossip: { addr: host.gossip, bootstrap, plaintext: true },
        telemetry: { prometheus: { bind_addr: `${host.ip}:${host.metricsPort}` } },
      });
      writeFileSync(host.configFile, config);
      return new CorrosionNode(host, config);
    }) as [CorrosionNode, CorrosionNode];
    node.start();
    neighbour.start();
    try {
      let rows = 0;
      const writeOnBoth = async (): Promise<string[]> => {
        const actors: string[] = [];
        for (const host of [one, other]) {
          await until(`${host.options.name} writes`, async () => {
            const { status, text } = await transact(host, [insert(rows, "a row")]);
            if (status === 200) actors.push(String(JSON.parse(text).actor_id).replaceAll("-", ""));
            return status === 200;
          });
          rows += 1;
        }
        for (const host of [one, other]) await counts(host, rows);
        return actors;
      };
      const actors = await writeOnBoth();
      await node.end("SIGINT");
      const config = ["-c", one.configFile];
      const restore = ["restore", one.databaseFile, "--self-actor-id", "--yes", ...config];
      expect(await callPatina(restore)).toMatchObject({ code: 0 });
      one.start();
      await one.ready();
      expect(await writeOnBoth()).toEqual(actors);
      await one.end();
      const backup = join(one.folder, "back.db");
      expect(await callPatina(["backup", backup, ...config])).toMatchObject({ code: 0 });
      await node.run("restore", backup, "--self-actor-id");
      node.start();
      expect(await writeOnBoth()).toEqual(actors);
      expect(neighbour.logged("reset by peer")).toEqual([]);
    } finally {
      await node.end();
      await neighbour.end();
    }
  },
);

/** Returns the config from Corrosion's quick start, with this host's paths and ports. */
function quickStart(host: TestHost, bootstrap: readonly string[]): string {
  const schemas = join(host.folder, "schema");
  mkdirSync(schemas);
  writeFileSync(
    join(schemas, "todo.sql"),
    `CREATE TABLE todos (
    id BLOB NOT NULL PRIMARY KEY,
    title TEXT NOT NULL DEFAULT '',
    completed_at INTEGER
);
`,
  );
  return `
[db]
path = "${host.databaseFile}"
schema_paths = ["${schemas}"]

[gossip]
addr = "[::]:${host.ports.gossip}"
external_addr = "[::1]:${host.ports.gossip}"
bootstrap = ${JSON.stringify(bootstrap)}
plaintext = true

[api]
addr = "${host.apiAddress}"

[admin]
path = "${join(host.folder, "admin.sock")}"
`;
}

const NODE_FILE = new URL("../../vectors/corrosion-node.db.gz", import.meta.url);
const NODE = "9bd90024-394d-4706-b277-00058feb8e8b";
