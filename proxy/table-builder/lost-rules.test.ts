import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { guardToId } from "#model/rows/route-guards.ts";
import { protect } from "#model/settings/protected-settings.ts";
import { RoutingTable } from "../../routing/routing-table.ts";
import { hostnameRow, rowsEvent, settingsRow } from "../../routing/rows-fixture.ts";
import { LostRules } from "./lost-rules.ts";

const APP = settingsRow(protect({ ip_allow: [] }, ["ip_allow"]));
const GUARD_ID = guardToId({ appId: "a", kind: "deleted", id: "" }, "ip_allow");

test.each([
  ["by itself", [], 1],
  ["with a guard", [settingsRow(protect({}, ["ip_allow"]), GUARD_ID)], 0],
  ["with its hostname", [{ ...hostnameRow(), row: null }], 0],
])(
  "a protected app that is deleted %s is logged only if it stays reachable",
  async (_how, others, count) => {
    const lines: string[] = [];
    const log = createLogger({
      level: "error",
      nowMs: () => 0,
      write: (line) => void lines.push(line),
    });
    const lost = new LostRules(log, () => table);
    const table: RoutingTable = new RoutingTable({
      standpoint: { region: "ams" },
      onRow: (change, previous) => lost.rowChanged(change, previous),
    });
    table.apply(rowsEvent([APP, hostnameRow()]));
    table.apply(rowsEvent([{ ...APP, row: null }, ...others]));
    await Promise.resolve();
    expect(lines).toHaveLength(count);
  },
);
