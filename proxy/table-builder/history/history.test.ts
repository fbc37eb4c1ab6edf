import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { deletionRowId } from "#model/rows/app-deletions.ts";
import { BLOCK_LIST_ROWS } from "#model/rows/block-list.ts";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { createLogger } from "#base/logger.ts";
import type { HistoryQuery } from "../views/view-queries.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import { ChangeRecorder } from "./change-recorder.ts";
import { HistoryFile } from "./history-file.ts";
import type { SavedEntry } from "./history-log.ts";

const ALL = { app: null, includesBulk: true, sinceMs: 0, beforeMs: Infinity, cursor: Infinity };

/** A routing table with a history. The actor of the fixture's rows runs on `worker-1`. */
class Edge {
  nowMs = 1_000_000;
  readonly losses: string[] = [];
  readonly table: RoutingTable = new RoutingTable({
    standpoint: { region: "ams" },
    onRow: (change, previous) => this.recorder.rowChanged(change, previous),
    onRebuild: () => this.recorder.batchApplied(),
  });
  readonly recorder: ChangeRecorder = new ChangeRecorder(this.table, {
    isMirror: false,
    nowMs: () => this.nowMs,
    defaults: { ip_deny: ["192.0.2.9"] },
    onRuleChange: ({ app, rules, node }) =>
      void this.losses.push(...rules.map((name) => `${node} ${app} ${name}`)),
  });

  constructor(initial: readonly RowChange[] = []) {
    this.apply(
      rowOf("nodes", ["worker-1"], { id: "worker-1", actor_id: "a", kind: "worker" }),
      ...initial,
    );
    this.recorder.start();
  }

  apply(...rows: readonly RowChange[]): void {
    this.table.apply(rowsEvent(rows));
  }

  query(query: Partial<HistoryQuery> = {}) {
    return this.recorder.log.query({ ...ALL, limit: 10_000, ...query });
  }

  /** Returns one line per entry, oldest first. */
  lines(query: Partial<HistoryQuery> = {}): string[] {
    return this.query(query)
      .changes.toReversed()
      .map(({ app, kind, object, action, fields }) => {
        const details = fields.map((field) => ` ${field.name}=${field.old}>${field.new}`);
        return `${app}: ${kind} ${object} ${action}${details.join("")}`;
      });
  }
}

test("the loss of an access rule names the writer, also if a hostname moves to an app without the rule", () => {
  const office = { required_regions: ["needs:ip_allow"], ip_allow: ["10.0.0.0/8"] };
  const edge = new Edge([hostnameRow(), settingsRow(office), settingsRow(office, "b")]);
  edge.apply(settingsRow({ compression: true }, "b"));
  edge.apply(rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" }));
  expect(edge.losses).toEqual(["worker-1 b ip_allow", "worker-1 a ip_allow"]);
  expect(edge.lines({ app: "a" })).toEqual(["a: hostname a.test removed ip_allow=set>null"]);
});

test("a deletion hides an app's entries from its tokens, also after a restart, but a resent record does not", () => {
  const id = deletionRowId("a", "1-0a");
  const record = (time: number) => rowOf("apps", [id], { id, node_id: "", updated_at: time });
  const hostname = (name: string) => rowOf("hostnames", [name], { hostname: name, app_id: "a" });
  const edge = new Edge();
  edge.apply(record(1), hostname("former.test"));
  edge.apply(record(2), hostname("next.test"));
  const restarted = new Edge();
  restarted.recorder.log.restore(JSON.parse(edge.recorder.log.serialize()) as SavedEntry[]);
  restarted.nowMs += 3_600_000;
  restarted.apply(record(3));
  for (const one of [edge, restarted]) {
    expect(one.lines({ app: "a", omitsDeleted: true })).toEqual(["a: hostname next.test added"]);
    expect(one.lines({ app: "a" })).toHaveLength(2);
  }
});

test("a wider network, a lost blocking rule and an overridden default are losses, but a rule for a backend is not", () => {
  const edge = new Edge([settingsRow({ ip_allow: ["10.0.0.0/16"] })]);
  const match = { path_prefix: "/admin" };
  const ip_allow = ["10.0.0.0/8"];
  edge.apply(settingsRow({ ip_allow, routes: [{ match, respond: { status: 403 } }] }));
  edge.apply(settingsRow({ ip_allow, routes: [{ match, to: { service: "admin" } }] }));
  edge.apply(settingsRow({ ip_allow }));
  edge.apply(settingsRow({ ip_allow, ip_deny: ["192.0.2.1"] }));
  expect(edge.losses).toEqual(
    ["ip_allow", "routes", "ip_deny"].map((name) => `worker-1 a ${name}`),
  );
});

test("a burst of large settings is compared only in part, but a removed rule is still a loss", () => {
  const large = (bits: number) =>
    settingsRow({
      required_regions: ["needs:ip_allow"],
      ip_allow: Array(250).fill(`2001:db8:1000:1000::/${bits}`),
    });
  const edge = new Edge([large(120)]);
  for (let bits = 119; bits >= 64; bits--) edge.apply(large(bits));
  const compared = edge.losses.length;
  expect([compared > 0, compared < 56]).toEqual([true, true]);
  edge.apply(settingsRow({ compression: true }));
  expect(edge.losses).toHaveLength(compared + 1);
});

test("the history has the old and new values and the writer of each change, but not the initial rows", () => {
  const edge = new Edge([hostnameRow(), ...machineRows("m1")]);
  edge.apply(...machineRows("m1", { state: "stopped", port: 81 }), hostnameRow());
  edge.apply(rowOf("checks", ["m1", "", CORDON_CHECK.name], { status: "critical" }));
  edge.apply(rowOf("hostnames", ["a.test"], null));
  expect(edge.lines()).toEqual([
    "a: machine m1 changed state=started>stopped",
    "a: service m1/web changed address=127.0.0.1:80>127.0.0.1:81",
    "a: machine m1 changed cordoned=false>true",
    "a: hostname a.test removed",
  ]);
  expect(edge.query().changes[0]).toMatchObject({ writer: "worker-1", time: edge.nowMs });
});

test("a machine that is added or removed with its services and checks is one entry, in any row order", () => {
  const edge = new Edge();
  const rows = [rowOf("checks", ["m1", "web", "up"], { status: "passing" }), ...machineRows("m1")];
  edge.apply(...rows);
  edge.apply(...rows.map((change) => ({ ...change, row: null })));
  expect(edge.lines({ app: "a" })).toEqual([
    "a: machine m1 added state=null>started region=null>ams web.address=null>127.0.0.1:80",
    "a: machine m1 removed state=started>null region=ams>null web.address=127.0.0.1:80>null",
  ]);
  expect(edge.lines()).toHaveLength(2);
});

test("a hostname that moves to another app appears in both histories, and neither names the other app", () => {
  const edge = new Edge([hostnameRow("first")]);
  edge.apply(rowOf("hostnames", ["first.test"], { app_id: "second", service: "second/web" }));
  expect(edge.lines()).toEqual([
    "first: hostname first.test removed",
    "second: hostname first.test added",
  ]);
});

test("changed settings are listed by name without their secrets, also if they are long or invalid", () => {
  const edge = new Edge([settingsRow({ via: true, compression: true })]);
  const secrets = {
    basic_auth: ["ada:hush"],
    "Request-Headers": { authorization: "hush" },
    forward_auth: { app: "auth", path: "/check?key=hush" },
    routes: [{ match: [{ cookies: { beta: "hush" } }], respond: { body: "hush" } }],
    of_a_later_version: "hush",
  };
  edge.apply(settingsRow({ via: false, compression: true, ...secrets }));
  const names = edge.query().changes[0]?.fields.map(({ name }) => name);
  expect(names).toEqual(["via", ...Object.keys(secrets)]);
  edge.apply(
    settingsRow({ via: false }, "settings/b/1"),
    settingsRow({ stored_in: "settings/b/1" }, "b"),
  );
  edge.apply(settingsRow({ via: false, basic_auth: "hush" }, "settings/b/1"));
  expect(edge.lines({ app: "b" })).toEqual([
    "b: app b changed via=null>false",
    'b: app b changed basic_auth=null>"[secret]"',
  ]);
  for (const leaf of [1, 2]) {
    const settings = `{"routes":${"[".repeat(50_000)}${leaf}${"]".repeat(50_000)}}`;
    edge.recorder.rowChanged(rowOf("apps", ["c"], { settings }), {
      id: "c",
      settings: settings.replace(/\d/, "0"),
    });
    edge.recorder.batchApplied();
  }
  expect(edge.lines({ app: "c" })).toHaveLength(2);
  expect(edge.recorder.log.serialize()).not.toContain("hush");
});

test("a change of the block list names the ranges that left and entered it", () => {
  const edge = new Edge([settingsRow({ block: ["10.0.0.0/8"] }, BLOCK_LIST_ROWS[0])]);
  edge.apply(settingsRow({ block: ["192.0.2.0/24"] }, BLOCK_LIST_ROWS[0]));
  expect(edge.lines()).toEqual([": app block list changed ranges=10.0.0.0/8>192.0.2.0/24"]);
});

test("an import is summarised, and the same writer's other changes are still recorded", () => {
  const edge = new Edge([hostnameRow()]);
  for (const batch of [0, 1]) {
    edge.apply(...Array.from({ length: 1_000 }, (_, at) => hostnameRow(`app-${batch}-${at}`)));
  }
  edge.apply(rowOf("hostnames", ["a.test"], null));
  expect(edge.lines()).toHaveLength(502);
  expect(edge.lines({ app: "a" })).toEqual([
    ": bulk 1500 changes changed",
    "a: hostname a.test removed",
  ]);
  expect(edge.lines({ app: "a", includesBulk: false })).toEqual(["a: hostname a.test removed"]);
});

test("new rows from many writers are summarised in one entry, and a cordon among them is recorded", () => {
  const edge = new Edge(machineRows("m1"));
  const rows = Array.from({ length: 4_000 }, (_, at) => ({
    ...hostnameRow(`app-${at}`),
    actorId: `w${at}`,
  }));
  edge.apply(...rows, rowOf("checks", ["m1", "", CORDON_CHECK.name], { status: "critical" }));
  expect(edge.query({ app: "a" }).changes).toMatchObject([
    { kind: "bulk", object: "1000 changes", writer: "several hosts" },
    { kind: "machine", fields: [{ name: "cordoned" }] },
  ]);
  edge.nowMs += 1_000;
  edge.apply(hostnameRow("later"));
  expect(edge.lines().at(-1)).toBe("later: hostname later.test added");
});

test.each<[string, (at: number) => RowChange[]]>([
  [
    "a flapping machine",
    (at) => machineRows("m1", { state: at % 2 === 0 ? "stopped" : "started" }),
  ],
  ["a slow import", (at) => [hostnameRow(`app-${at}`)]],
])("%s fills the log without displacing earlier changes", (_, rowsOf) => {
  const edge = new Edge(machineRows("m1"));
  edge.apply(settingsRow({ via: false }));
  for (let at = 0; at < 5_100; at++) {
    edge.nowMs += 2_000;
    edge.apply(...rowsOf(at));
  }
  const lines = edge.lines();
  expect([lines.length, lines[0]]).toEqual([5_000, "a: app a changed via=null>false"]);
  expect(edge.query().changes[0]?.time).toBe(edge.nowMs);
});

test("an app that flaps faster than its limit still has its settings changes recorded", () => {
  const edge = new Edge(machineRows("m1"));
  for (let at = 0; at < 700; at++) edge.apply(...machineRows("m1", { state: `state-${at}` }));
  edge.apply(settingsRow({ via: false }));
  expect(edge.lines().slice(100)).toEqual([
    "a: bulk 600 changes changed",
    "a: app a changed via=null>false",
  ]);
});

test("a query selects a time range, and its cursor continues within one millisecond", () => {
  const edge = new Edge();
  for (const nowMs of [1, 2, 2, 2, 3]) {
    edge.nowMs = nowMs;
    edge.apply(hostnameRow(`app-${edge.lines().length}`));
  }
  const first = edge.query({ sinceMs: 2, beforeMs: 3, limit: 2 });
  const second = edge.query({ sinceMs: 2, beforeMs: 3, limit: 2, cursor: first.next! });
  expect([...first.changes, ...second.changes].map(({ app }) => app)).toEqual([
    "app-3",
    "app-2",
    "app-1",
  ]);
  expect(second.next).toBeNull();
});

test("a restarted edge keeps its history without duplicates, and starts anew if the file is damaged", async () => {
  using directory = fs.mkdtempDisposableSync(join(tmpdir(), "patina-history-"));
  const path = join(directory.path, "history");
  const logged: string[] = [];
  const log = createLogger({
    level: "warn",
    nowMs: () => 0,
    write: (line) => void logged.push(line),
  });
  const run = async (...apps: string[]) => {
    const edge = new Edge();
    edge.apply(...apps.map((app) => hostnameRow(app)));
    await new HistoryFile(path, edge.recorder.log, log).stop();
    return edge.query().changes.map(({ id, app }) => `${id} ${app}`);
  };
  await run("a", "b");
  expect(await run("b", "c")).toEqual(["3 c", "2 b", "1 a"]);
  expect(logged).toEqual([]);
  fs.writeFileSync(path, "[[1, {}]]");
  expect(await run("d")).toEqual(["1 d"]);
  expect(logged.join()).toContain("history-not-loaded");
});
