import { expect, test } from "vitest";
import type { ColumnChange } from "../../types.ts";
import { urgentColumnsOf } from "../../gossip-options.ts";
import { packKey } from "../wire/packed-key.ts";
import { hasUrgentChange } from "./urgency.ts";

test.each([
  ["machines", "state", 1, false],
  ["machines", "state", 2, true],
  ["machines", "region", 2, false],
  ["patina_cache_purges", "record", 1, true],
  ["patina_cache_purges", "record", 2, true],
])("hasUrgentChange for %s.%s at column version %i is %s", (table, cid, colVersion, isUrgent) => {
  const columns = urgentColumnsOf({
    identity: { urgent: { machines: ["state"] } },
    urgentTables: ["patina_cache_purges"],
  });
  const change = { table, cid, colVersion, cl: 1 } as ColumnChange;
  expect(hasUrgentChange([change], columns)).toBe(isUrgent);
});

test.each([
  ["", "patina/cordon", "critical", true],
  ["@label", "patina/cordon", "passing", false],
  ["web", "http", "critical", false],
])("hasUrgentChange for a new check %j %s that is %s is %s", (service, name, val, isUrgent) => {
  const pk = packKey(["web-1", service, name]);
  const change = { table: "checks", pk, cid: "status", val, colVersion: 1, seq: 0, cl: 1 };
  expect(hasUrgentChange([change], { checks: ["status"] })).toBe(isUrgent);
});
