/** Tests which changes an active process saves urgently, and how a process without a replica follows them. */
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { guardColumn, guardToId } from "#model/rows/route-guards.ts";
import { SUSPENSION_COLUMN, suspensionRowId } from "#model/rows/suspensions.ts";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import { allocateSharedTable, type SharedTablePlan } from "#routing/table/shared-table.ts";
import type { RowChange, StreamNumber } from "#routing/types.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { allocateLoops } from "#watchdog/core/shared-layout.ts";
import { attachLoop } from "#watchdog/watchdog.ts";
import { configFile } from "../../config/config.ts";
import { PROXY_METRICS } from "../../data-plane/metrics.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { claimRow, dialPeer, ONE_PORT, tcpMachine, tcpPortOf } from "../../testing/test-tcp.ts";
import { TableWorker } from "../table-worker.ts";
import { TightenedRows } from "./tightened-rows.ts";

const stack = new TestStack();
afterEach(() => stack.close());
afterEach(() => void vi.restoreAllMocks());

const NEVER_MS = 600_000;
const CLOSED = { ip_allow: ["192.0.2.0/24"] };
const GUARD = guardToId({ appId: "a", kind: "machines", id: "a2" }, "basic_auth");
const nameRow = (hostname: string, app: string | null): RowChange =>
  rowOf("hostnames", [hostname], app === null ? null : { hostname, app_id: app });
const deleted = (change: RowChange): RowChange => ({ ...change, row: null });

test.each<[string, boolean, RowChange]>([
  ["a new rule", true, settingsRow({ ip_allow: ["192.0.0.0/8"], ip_deny: ["192.0.2.1"] })],
  ["a narrower rule", true, settingsRow(CLOSED)],
  [
    "a guard whose rule is missing",
    true,
    rowOf("apps", [GUARD], { settings: guardColumn(["basic_auth"]) }),
  ],
  ["a change of long settings", true, settingsRow(CLOSED, "settings/a")],
  ["a hostname that moves", true, nameRow("a.test", "b")],
  ["a hostname that leaves a wildcard", true, nameRow("one.a.test", "b")],
  ["a deleted hostname", true, nameRow("a.test", null)],
  ["a removed rule", false, settingsRow({})],
  ["another setting", false, settingsRow({ ip_allow: ["192.0.0.0/8"], via: true })],
  ["a new app with a rule", false, settingsRow(CLOSED, "b")],
  ["a new hostname", false, nameRow("b.test", "b")],
  ["a new machine", false, machineRows("a2")[0]!],
])("for %s, TightenedRows requests a save: %s", (_name, isUrgent, change) => {
  const { apply, onTightened } = trackTable();
  apply(change);
  expect(onTightened).toHaveBeenCalledTimes(isUrgent ? 1 : 0);
});

test("TightenedRows stops comparing when it has used its share of the thread's time", () => {
  const { apply, onTightened } = trackTable();
  let nowMs = 0;
  vi.spyOn(performance, "now").mockImplementation(() => (nowMs += 60));
  for (const via of [true, false]) apply(settingsRow({ ip_allow: ["192.0.0.0/8"], via }));
  expect(onTightened).toHaveBeenCalledTimes(1);
});

test("TightenedRows bounds its list, and forgets rows only after later saves", () => {
  const { apply, tightened } = trackTable();
  for (let at = 0; at < 10_000; at += 1) apply(nameRow(`name-${at}.a.test`, "b"));
  expect(JSON.stringify(tightened.list()).length).toBeLessThan(2 ** 19);
  for (const nowMs of [NEVER_MS, 2 * NEVER_MS]) {
    vi.spyOn(performance, "now").mockReturnValue(nowMs);
    expect(tightened.list()).toMatchObject({ isComplete: false });
    tightened.saved();
  }
  expect(tightened.list()).toBeUndefined();
});

test.each([0, 6_000])(
  "with %i further apps, a follower gets the rules, hostnames and machines of both databases",
  async (apps) => {
    const { active, old } = startPair({ apps });
    await active.worker.awaitSave(NEVER_MS);
    active.apply([hostnameRow("far"), settingsRow(CLOSED, "b"), nameRow("b.test", "far")], 1);
    active.apply([
      deleted(hostnameRow("b")),
      ...machineRows("a1").map(deleted),
      ...machineRows("a2"),
    ]);
    active.apply([settingsRow(CLOSED)]);
    await untilTrue(() => old.table.row(settingsRow({})) !== null);
    expect(old.rows()).toEqual(active.rows());
    expect(old.table.region.rowsOfBoth(hostnameRow("b"))).toMatchObject([null, { app_id: "far" }]);
    expect(existsSync(`${active.path}.table.delta`)).toBe(apps > 0);
    // After a rollback, the process must not save or resume from a position that its rows are ahead of.
    expect([old.feed.resumePoints, old.feed.startPoint(0)]).toEqual([null, null]);
  },
);

test("a follower ignores a save that is older than its own table", async () => {
  const { active, old } = startPair({ apps: 0 });
  active.apply([hostnameRow("c")]);
  for (let count = 0; count < 2; count += 1) old.apply([settingsRow(CLOSED)]);
  const watermark = vi.spyOn(old.feed, "watermark");
  await active.worker.awaitSave(NEVER_MS);
  await untilTrue(() => watermark.mock.calls.length > 0);
  expect(old.table.row(settingsRow({}))).not.toBeNull();
});

test("with a table that is too large to follow, only the affected apps lose their connections and requests", async () => {
  const { active, edge, connect } = await startLargePair();
  const [ruled, moved, other] = [await connect("a"), await connect("c"), await connect("b")];
  expect(await dialPeer(stack, tcpPortOf(edge)).outcome).toBe("end");
  active.apply([settingsRow(CLOSED), nameRow("c.test", "b")]);
  await Promise.all([ruled.closed(), moved.closed()]);
  other.write("GET / HTTP/1.1\r\nHost: b.test\r\n\r\n");
  expect(answererOf(await other.response())).toBe("b1");
  for (const host of ["a.test", "c.test"])
    expect(await edge.answerers(1, { host })).toEqual(["PROXY_SHUTDOWN"]);
  expect(await dialPeer(stack, tcpPortOf(edge)).outcome).toBe("ECONNRESET");
});

test("a follower of a large table denies an app that has been suspended", async () => {
  const { active, edge, connect } = await startLargePair();
  const idle = await connect("a");
  const id = suspensionRowId("a", "host");
  active.apply([rowOf("apps", [id], { id, settings: SUSPENSION_COLUMN })]);
  await idle.closed();
  expect(await edge.answerers(1, { host: "a.test" })).toEqual(["APP_SUSPENDED"]);
});

test("if the tightened rows are too many to list, a follower of a large table closes all idle connections", async () => {
  const { active, connect } = await startLargePair();
  const other = await connect("b");
  active.apply(Array.from({ length: 9_000 }, (_, at) => nameRow(`app-${at}.test`, "c")));
  expect(await other.closed()).toBe("");
});

function trackTable() {
  const table = new RoutingTable({ standpoint: { region: "ams" } });
  const rules = settingsRow({ ip_allow: ["192.0.0.0/8"] });
  table.apply(rowsEvent([rules, hostnameRow(), nameRow("*.a.test", "a")]));
  const onTightened = vi.fn<() => void>();
  const tightened = new TightenedRows({ table, defaults: {}, onTightened });
  const apply = (change: RowChange): void => {
    tightened.rowChanged(change, table.row(change));
    table.apply(rowsEvent([change]));
  };
  return { apply, tightened, onTightened };
}

/** Starts the table workers of an active process with `apps` further apps, and of one that follows it. */
function startPair({
  apps,
  shared = allocateSharedTable(SIZE),
}: {
  apps: number;
  shared?: SharedTablePlan;
}) {
  const directory = mkdtempSync(join(tmpdir(), "patina-save-follower-"));
  stack.defer(() => rmSync(directory, { recursive: true }));
  const path = join(directory, "patina.db");
  const [active, old] = [startWorker(path, allocateSharedTable(SIZE)), startWorker(path, shared)];
  const rowsOf = (app: string) => [hostnameRow(app), ...machineRows(`${app}1`, { app })];
  if (old.table.machineCount === 0) old.table.apply(rowsEvent(["a", "b"].flatMap(rowsOf)));
  const common = Array.from(old.table.rows(), (row) => ({ ...row, actorId: "a", version: 1 }));
  active.apply([...common, ...Array.from({ length: apps }, (_, at) => rowsOf(`app-${at}`)).flat()]);
  old.apply([]);
  for (const one of [active, old]) one.apply([], 1);
  active.worker.startSaving();
  old.worker.followSaves();
  return { active, old };
}

/** Starts a data plane whose process follows a table that is too large, and returns the active worker too. */
async function startLargePair() {
  const edge = await TestEdge.start(stack, { ...ONE_PORT, idle_timeout_ms: NEVER_MS });
  for (const app of ["a", "b", "c"])
    await edge.machine(`${app}1`, (_, response) => response.end(), { app });
  const service = await tcpMachine(stack, "a2", (socket) => socket.end());
  edge.apply([claimRow(`:${tcpPortOf(edge)}`), ...service]);
  const connect = async (app: string) => {
    const client = await stack.client(edge);
    client.write(`GET / HTTP/1.1\r\nHost: ${app}.test\r\n\r\n`);
    await client.response();
    client.socket.on("end", () => client.socket.end());
    return client;
  };
  return { ...startPair({ apps: 12_000, shared: edge.shared }), edge, connect };
}

function startWorker(path: string, shared: SharedTablePlan) {
  const config = configFile.parse({
    db: { path },
    gossip: { addr: "127.0.0.1:0", plaintext: true },
    proxy: { http: "127.0.0.1:0", table_save_ms: NEVER_MS },
    replica: { node: "edge", region: "ams" },
  });
  const loop = attachLoop({ buffer: allocateLoops(1), loop: 0 });
  const worker = new TableWorker(
    {
      config,
      metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
      beat: loop.beat,
      log: createLogger({ level: "error", nowMs: () => 0, write: (line) => expect(line).toBe("") }),
      table: shared,
      quarantine: NO_QUARANTINE,
      events: { superseded: () => undefined, cautionEnded: () => undefined },
      sources: ["replica", "global"].map((name) => ({ name, databasePath: path })),
    },
    { saved: null, rows: "none" },
  );
  stack.defer(() => worker.stop().then(() => loop.leave()));
  const { table, feed } = worker.builder;
  const versions = [0, 0];
  const apply = (rows: readonly RowChange[], stream: StreamNumber = 0): void => {
    const watermark = { databaseId: "d", dbVersion: ++versions[stream]! };
    feed.apply({ kind: "rows", rows, watermark }, stream);
  };
  const rows = () => Array.from(table.rows(), (row) => JSON.stringify(row)).toSorted();
  return { path, worker, table, feed, apply, rows };
}

const SIZE = {
  bytesMax: 2 ** 22,
  servicesMax: 2 ** 14,
  hostsMax: 64,
  readers: 1,
  salt: [3, 4],
} as const;
