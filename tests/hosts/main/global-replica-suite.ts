/**
 * Tests the operation of an edge's replica in the global cluster: commands, metrics, reloads and
 * backups.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { runPatina } from "../../support/process-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

interface Given {
  /** The edge of region `nrt`, which has one worker host. The global cluster has three members. */
  readonly edge: TestHost;
  readonly allEdges: readonly TestHost[];
  readonly globalApiPort: number;
  /** Publishes an app in another region. Returns its hostname and its machine's response. */
  readonly publishElsewhere: (app: string) => Promise<readonly [hostname: string, text: string]>;
}

export function describeGlobalReplica(given: () => Given): void {
  const patina = async (...words: readonly string[]): Promise<string> => {
    const { code, stdout, stderr } = await callPatina([
      ...words,
      "--config",
      given().edge.configFile,
    ]);
    expect(code, stderr).toBe(0);
    return stdout;
  };
  const globalActor = async (): Promise<string> =>
    (JSON.parse(await patina("--global", "status", "--json")) as { actor: string }).actor;

  test("patina status shows the edge's regional and global replicas, and --global selects the global one", async () => {
    const actor = await globalActor();
    expect(actor).not.toBe((await given().edge.status()).actor);
    expect(await patina("status")).toContain(`\nglobal cluster\nactor    ${actor}`);
    expect(await patina("--global", "status")).not.toContain("EDGE");
    expect(await patina("query", "--global", "SELECT count(*) FROM patina_gateways")).toMatch(
      /^[3-9]/,
    );
    expect(await callPatina(["--global", "upgrade"])).toMatchObject({ code: EXIT.config });
  });

  test("patina --global schema apply changes the global database only", async () => {
    const file = join(given().edge.folder, "notes.sql");
    writeFileSync(file, "CREATE TABLE notes (id TEXT NOT NULL PRIMARY KEY);");
    await patina("--global", "schema", "apply", file);
    const query = ["query", "SELECT count(*) FROM sqlite_schema WHERE name = 'notes'"];
    expect([await patina("--global", ...query), await patina(...query)]).toEqual(["1\n", "0\n"]);
  });

  test("patina check accepts the config of a running edge with [global]", async () => {
    const { code, stderr } = await callPatina(["check", "--config", given().edge.configFile]);
    expect(code, stderr).toBe(0);
    expect(stderr).toMatch(/^gateway .* client certificates/m);
  });

  test("the regional and global replicas export their metrics under separate names", async () => {
    const { edge } = given();
    for (const name of ["store_writable", "global_store_writable", "global_replica_up"]) {
      await until(`${name} is 1`, async () => (await edge.metric(`patina_${name} `)) === 1);
    }
    await until(
      "the global cluster has three members",
      async () => (await edge.metric("patina_global_swim_members ")) === 3,
    );
    expect(await edge.metric("patina_swim_members ")).toBe(2);
  });

  test("SIGHUP also reloads the global replica", async () => {
    const { edge } = given();
    edge.signal("SIGHUP");
    await until("the global schema is reloaded", () =>
      edge.log.some((line) => line.event === "schema-reloaded" && line["cluster"] === "global"),
    );
  });

  test("a machine published at the global API's address gets no requests", async () => {
    const { edge, globalApiPort } = given();
    const services = [{ name: "web", address: `127.0.0.1:${globalApiPort}` }];
    await edge.put("/v1/hostnames/own-api.test", { app: "own-api" });
    await edge.put("/v1/machines/own-api", {
      app: "own-api",
      region: "nrt",
      state: "started",
      services,
    });
    await until("the edge recognizes its own listener", () =>
      edge.log.some(
        ({ event, msg }) => event === "machine-is-edge" && String(msg).includes("global API"),
      ),
    );
    await edge.refuses("own-api.test", 503);
  });

  test("a second edge cannot start on the port of a running gateway", async () => {
    const { edge } = given();
    const flags = ["--set", "db.path=second/patina.db", "global.db.path=second/global.db"];
    const { code, stderr } = await runPatina(["run", "--config", edge.configFile, ...flags]);
    expect(stderr).toContain("(gateway): the port is in use");
    expect(code).toBe(EXIT.portInUse);
  });

  test.runIf(IS_FULL)(
    "the global database is backed up and restored while the edge runs",
    async () => {
      const { edge, publishElsewhere } = given();
      const before = await globalActor();
      const regional = (await edge.status()).actor;
      const file = join(edge.folder, "global.checkpoint");
      await patina("--global", "backup", file);
      const from = edge.log.length;
      await patina("--global", "restore", file, "--yes");
      expect(await edge.logged("database-replaced", { from })).toMatchObject({ cluster: "global" });
      await edge.routes(...(await publishElsewhere("restored")));
      expect(await globalActor()).not.toBe(before);
      expect((await edge.status()).actor).toBe(regional);
    },
  );

  test.runIf(IS_FULL)(
    "routing between regions works after a rebuild and a tombstone collection of the global cluster",
    async () => {
      const { edge, allEdges, publishElsewhere } = given();
      const onAllEdges = async (...words: readonly string[]): Promise<void> => {
        for (const host of allEdges) {
          const { code, stderr } = await callPatina([
            "--global",
            ...words,
            "--yes",
            "--config",
            host.configFile,
          ]);
          expect(code, stderr).toBe(0);
        }
      };
      const before = await publishElsewhere("before-rebuild");
      await onAllEdges("rebuild", "5");
      await edge.routes(...(await publishElsewhere("after-rebuild")));
      await edge.routes(...before);
      const file = join(edge.folder, "global.horizon");
      await patina("--global", "collect", "draw", file);
      await onAllEdges("collect", "run", file);
      await edge.routes(...(await publishElsewhere("after-collect")));
    },
  );
}
