import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { RowChange } from "#replica/types.ts";
import { NO_QUARANTINE, type QuarantineState } from "#routing/quarantine/quarantine.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { allocateLoops } from "#watchdog/core/shared-layout.ts";
import { PROXY_METRICS } from "../../data-plane/metrics.ts";
import { TableFeed } from "./table-feed.ts";

const ROW = { id: "m1", app_id: "shop", node_id: "n", region: "new", state: "started" };
const CHANGE: RowChange = { table: "machines", key: ["m1"], row: ROW, actorId: "w", version: 5 };
const WATERMARK = { databaseId: "d", dbVersion: 9 };

test("a quarantined change is applied after a restart if its quarantine ended while the edge was down", () => {
  const { actorId, version, table } = CHANGE;
  const change = { actorId, version, table, key: "m1", app: "shop" };
  const times = { heldMs: 0, expiresMs: 1, stalls: 1 };
  const hold = { id: "c1", change, isDown: false, previous: null, stallId: "s", ...times };
  const before = createFeed({ ...NO_QUARANTINE, holds: [hold] });
  before.feed.apply({ kind: "rows", rows: [CHANGE], watermark: WATERMARK });
  expect(before.table.row(CHANGE)).toBe(null);
  const saved = before.feed.resumePoints;
  expect(saved).not.toBe(null);
  const after = createFeed(NO_QUARANTINE);
  after.feed.resume(saved ?? []);
  // The stream resumes from version 0, so it delivers the change again.
  expect(after.feed.startPoint()).toEqual({ ...WATERMARK, dbVersion: 0 });
  after.feed.apply({ kind: "rows", rows: [CHANGE], watermark: WATERMARK });
  expect(after.table.row(CHANGE)).toMatchObject({ region: "new" });
  expect(after.feed.resumePoints).toEqual([WATERMARK]);
});

function createFeed(quarantine: QuarantineState): { feed: TableFeed; table: RoutingTable } {
  const table = new RoutingTable({ standpoint: { region: "lo" } });
  const feed = new TableFeed({
    table,
    metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
    beat: LoopBeat.attach(
      { buffer: allocateLoops(1), loop: 0 },
      { threadId: 0, nativeThreadId: 0 },
    ),
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    quarantine,
    events: { superseded: () => undefined },
  });
  return { feed, table };
}
