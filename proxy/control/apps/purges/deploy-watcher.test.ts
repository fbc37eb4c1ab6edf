import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { withNamesInFile } from "#replica/store/schema/own-tables.ts";
import type { SqlValue } from "#replica/types.ts";
import { readMachines } from "./app-machines.ts";
import { DeployWatcher } from "./deploy-watcher.ts";
import { MachineChanges } from "./machine-changes.ts";
import { VersionsFile } from "./versions-file.ts";

test("a rolling deploy purges when the new version starts and when the old one has stopped", async () => {
  const { put, purgesAfterPolls } = setUp();
  put("shop-1", "v1");
  put("shop-2", "v1");
  await purgesAfterPolls();
  put("shop-1", "v2");
  expect(await purgesAfterPolls()).toEqual(["shop"]);
  put("shop-3", "v2");
  expect(await purgesAfterPolls()).toEqual([]);
  put("shop-2", "v1", "stopped");
  expect(await purgesAfterPolls()).toEqual(["shop"]);
});

test("scaling to zero and back purges nothing, and neither does another app's deploy", async () => {
  const { put, purgesAfterPolls } = setUp();
  put("shop-1", "v1", "stopped");
  await purgesAfterPolls();
  for (const [state, other] of [
    ["stopped", "v1"],
    ["started", "v2"],
    ["stopped", "v3"],
    ["started", "v4"],
  ] as const) {
    put("shop-1", "v1", state);
    put("blog-1", other);
    expect(await purgesAfterPolls()).toEqual([]);
  }
});

test("a deploy to stopped machines purges once the old version has been replaced", async () => {
  const { put, purgesAfterPolls } = setUp();
  put("shop-1", "v1");
  put("shop-2", "v0", "stopped");
  await purgesAfterPolls();
  put("shop-1", "v1", "stopped");
  put("shop-2", "v2", "stopped");
  expect(await purgesAfterPolls()).toEqual([]);
  put("shop-1", "v2", "stopped");
  expect(await purgesAfterPolls()).toEqual(["shop"]);
  put("shop-1", "v2");
  expect(await purgesAfterPolls()).toEqual([]);
});

test("a purge that fails is retried", async () => {
  const { put, purgesAfterPolls, faults } = setUp();
  put("shop-1", "v1");
  await purgesAfterPolls();
  put("shop-1", "v2");
  faults.isFailing = true;
  expect(await purgesAfterPolls()).toEqual([]);
  faults.isFailing = false;
  expect(await purgesAfterPolls()).toEqual(["shop"]);
});

test("an app is purged once when its versions are first read, because a deploy may have preceded that", async () => {
  const { put, purgesAfterPolls } = setUp();
  put("shop-1", "v1");
  expect([await purgesAfterPolls(), await purgesAfterPolls()]).toEqual([["shop"], []]);
});

test("a deploy that is rolled back between two polls purges the app", async () => {
  const { put, purgesAfterPolls } = setUp();
  put("shop-1", "v1");
  put("shop-2", "v1");
  await purgesAfterPolls();
  put("shop-1", "v2");
  put("shop-1", "v1");
  expect([await purgesAfterPolls(), await purgesAfterPolls()]).toEqual([["shop"], []]);
});

test("a restart purges the app only if it was deployed in the meantime", async () => {
  const { put, purgesAfterPolls, restart } = setUp();
  put("shop-1", "v1");
  await purgesAfterPolls();
  restart();
  expect(await purgesAfterPolls()).toEqual([]);
  restart();
  put("shop-1", "v2");
  expect(await purgesAfterPolls()).toEqual(["shop"]);
});

test("a purge that has not succeeded before a restart is retried after it", async () => {
  const { put, purgesAfterPolls, restart, faults } = setUp();
  put("shop-1", "v1");
  await purgesAfterPolls();
  put("shop-1", "v2");
  faults.isFailing = true;
  await purgesAfterPolls();
  restart();
  faults.isFailing = false;
  expect(await purgesAfterPolls()).toEqual(["shop"]);
});

test.each(["", "[1]", '{"shop":7}'])(
  "the damaged versions file %j causes one purge",
  async (text) => {
    const { put, purgesAfterPolls, restart, stateFolder } = setUp();
    put("shop-1", "v1");
    await purgesAfterPolls();
    writeFileSync(join(stateFolder, "app-versions.json"), text);
    restart();
    expect([await purgesAfterPolls(), await purgesAfterPolls()]).toEqual([["shop"], []]);
  },
);

/** Each step changes one machine, and ends in `!` if that must purge the app. */
const STORIES = {
  "a drained version is kept for a rollback":
    "a=v1 !, b=v2 !, a cordon !, a uncordon !, b cordon !",
  "a new version is unhealthy at first, and the old one at last":
    "a=v1 !, b=v2 stopped, b fail, b=v2, b pass !, a fail !",
  "one of two machines of a version is drained or fails":
    "a=v1 !, b=v1, a cordon, a uncordon, b fail, b pass, a remove",
  "a machine without a version is replaced": "a= !, b=, a cordon !, a remove",
  "machines without versions are replaced in any order":
    "a= !, b=, c=, b remove, d=, a remove !, c remove !",
  "the only machine is removed before its replacement starts": "a= !, a remove, b= !",
  "a machine without a version is updated in place": "a= !, a cordon, a uncordon !",
  "a machine without a version moves to another address": "a= !, a move !",
  "an old machine without a version is stopped and kept":
    "a= !, b=, a= stopped !, a=, b= stopped, b=, a= stopped",
  "an app without versions scales up and down": "a= !, b=, c=, b remove, c= stopped, c remove",
  "the only machine stops, and wakes at another address": "a= !, a= stopped, a move, a=",
  "a machine of another service outlives a deploy": "a= !, db= !, b=, a remove !",
  "the edge restarts during a deploy without versions": "a= !, b=, restart, a remove !, restart",
  "with autostart, machines without versions stop and wake":
    "a= !, b=, a= stopped, b= stopped, b=, a=, a= stopped, a remove !",
  "with autostart, a canary stops and wakes":
    "a=v1 !, b=v2 !, b=v2 stopped !, b=v2, b=v2 stopped, b=v2, b=v2 stopped, b remove !",
};

test.each(Object.entries(STORIES))("if %s, only deploys purge the app", async (name, story) => {
  const { put, run, purgesAfterPolls, restart } = setUp({
    auto_start_machines: name.startsWith("with autostart"),
  });
  const seen: string[] = [];
  for (const step of story.replaceAll(" !", "").split(", ")) {
    const [machine = "", action] = step.split(" ");
    const [id, version] = machine.split("=");
    if (step === "restart") restart();
    else if (version === undefined) run(ACTIONS[action as string] as string, `shop-${id}`);
    else put(`shop-${id}`, version, action);
    seen.push((await purgesAfterPolls()).length > 0 ? `${step} !` : step);
  }
  expect(seen.join(", ")).toBe(story);
});

test("the versions file of an earlier release causes no purge", async () => {
  const { put, purgesAfterPolls, stateFolder } = setUp();
  put("shop-1", "");
  writeFileSync(join(stateFolder, "app-versions.json"), '{"shop":[""]}');
  expect(await purgesAfterPolls()).toEqual([]);
});

test.each([10, 300])(
  "with %i further apps, a poll reads only the app whose machines have changed",
  async (count) => {
    const others = Array.from({ length: count }, (_, at) => `app${at}`);
    const { put, run, purgesAfterPolls, reads } = setUp({}, others);
    for (const app of ["shop", ...others]) put(`${app}-1`, "v1");
    await purgesAfterPolls();
    reads.length = 0;
    expect([await purgesAfterPolls(), reads]).toEqual([[], []]);
    put("shop-2", "v2");
    put("blog-1", "v2");
    expect([await purgesAfterPolls(), reads.splice(0)]).toEqual([["shop"], ["shop"]]);
    run("UPDATE machines SET app_id = 'blog' WHERE id = ?", "shop-1");
    expect([await purgesAfterPolls(), reads]).toEqual([["shop"], ["shop"]]);
  },
);

test("a deploy is purged although the call that returned its changes has failed", async () => {
  const { put, purgesAfterPolls, faults } = setUp();
  put("shop-1", "v1");
  await purgesAfterPolls();
  put("shop-1", "v2");
  faults.losesChanges = true;
  await expect(purgesAfterPolls()).rejects.toThrow("timeout");
  faults.losesChanges = false;
  expect(await purgesAfterPolls()).toEqual(["shop"]);
});

/** Returns a `watchTable` that reports the first column of each changed key. */
function watchWithTriggers(database: Database.Database) {
  const watchers = new Map<unknown, { onLines(text: string): void }>();
  database.function("notify", (table, id) => {
    watchers.get(table)?.onLines(JSON.stringify({ notify: ["update", [id]] }));
  });
  for (const [table, id] of Object.entries({
    machines: "id",
    services: "machine_id",
    checks: "machine_id",
  }))
    for (const [event, row] of Object.entries({ INSERT: "new", UPDATE: "new", DELETE: "old" }))
      database.exec(`CREATE TRIGGER ${table}_${event} AFTER ${event} ON ${table}
        BEGIN SELECT notify('patina_${table}', ${row}.${id}); END`);
  return (table: string, watcher: { onLines(text: string): void }) => {
    watchers.set(table, watcher);
    return Promise.resolve({ close: () => void watchers.delete(table) });
  };
}

function setUp(appDefaults = {}, others: readonly string[] = []) {
  const stateFolder = mkdtempSync(join(tmpdir(), "patina-deploys-"));
  onTestFinished(() => rmSync(stateFolder, { recursive: true }));
  const database = new Database(":memory:").defaultSafeIntegers();
  onTestFinished(() => void database.close());
  const schemas = new URL("../../../../replica/schema/", import.meta.url);
  for (const name of readdirSync(schemas).filter((one) => one.endsWith(".sql")))
    database.exec(readFileSync(new URL(name, schemas), "utf8"));
  const settingsOf = (app: string) => ({ cache: { purge_on_deploy: app !== "blog" } });
  for (const app of ["shop", "blog", ...others])
    database
      .prepare("INSERT INTO apps (id, settings) VALUES (?, ?)")
      .run(app, JSON.stringify(settingsOf(app)));
  const store = {
    watchTable: watchWithTriggers(database),
    select: (sql: string, params: unknown = []) =>
      Promise.resolve(
        database.prepare(withNamesInFile(database, sql)).raw().all(params) as SqlValue[][],
      ),
  };
  const purged: string[] = [];
  const faults = { isFailing: false, losesChanges: false };
  const reads: string[] = [];
  const changes = new MachineChanges(store);
  const createWatcher = () =>
    new DeployWatcher({
      store,
      directory: { settingsOf: (app) => Promise.resolve(settingsOf(app)) },
      appDefaults,
      machinesOf: (apps) => (reads.push(...apps), readMachines(store, apps)),
      async takeChanges() {
        const taken = await changes.take();
        if (faults.losesChanges) throw new Error("timeout");
        return taken;
      },
      onDeploy: (app) =>
        faults.isFailing
          ? Promise.reject(new Error("busy"))
          : Promise.resolve(void purged.push(app)),
      file: new VersionsFile(stateFolder),
      log: createLogger({ level: "error", write: () => undefined, nowMs: () => 0 }),
    });
  let watcher = createWatcher();
  let nowMs = 0;
  return {
    faults,
    reads,
    stateFolder,
    restart: () => void (watcher = createWatcher()),
    put(id: string, version: string, state = "started"): void {
      database.prepare(PUT_MACHINE).run(id, id.split("-")[0], state);
      database.prepare(PUT_SERVICE).run(id, id.endsWith("db") ? "db" : "web");
      if (version !== "") database.prepare(PUT_VERSION).run(id, version, (nowMs += 1));
    },
    run: (sql: string, id: string) => void database.prepare(sql).run(id),
    async purgesAfterPolls(): Promise<string[]> {
      await watcher.poll();
      await watcher.poll();
      return purged.splice(0);
    },
  };
}

const PUT_MACHINE = `INSERT INTO machines (id, app_id, state) VALUES (?, ?, ?)
  ON CONFLICT DO UPDATE SET state = excluded.state`;
/** Like the API, this leaves a row with the same values unchanged. */
const PUT_VERSION = `INSERT INTO checks (machine_id, service, name, status, updated_at)
  VALUES (?, '@label', 'version', ?, ?) ON CONFLICT DO UPDATE
  SET status = excluded.status, updated_at = excluded.updated_at WHERE status != excluded.status`;
const PUT_SERVICE = "INSERT OR IGNORE INTO services (machine_id, name) VALUES (?, ?)";
const PUT_CHECK = "INSERT INTO checks (machine_id, service, name, status) VALUES";
const ACTIONS: Readonly<Record<string, string>> = {
  cordon: `${PUT_CHECK} (?, '', 'patina/cordon', 'critical')`,
  uncordon: "DELETE FROM checks WHERE machine_id = ? AND name = 'patina/cordon'",
  fail: `${PUT_CHECK} (?, 'web', 'up', 'critical')`,
  pass: "UPDATE checks SET status = 'passing' WHERE machine_id = ? AND name = 'up'",
  move: "UPDATE services SET address = '192.0.2.1:80' WHERE machine_id = ?",
  remove: "DELETE FROM machines WHERE id = ?",
};
