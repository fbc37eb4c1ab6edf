import { expect, test } from "vitest";
import { appOfRow, parseAppRowId } from "./app-rows.ts";

test.each([
  ["shop", { kind: "app", appId: "shop" }, "shop"],
  ["settings", { kind: "app", appId: "settings" }, "settings"],
  ["settings/shop/0a1b", { kind: "longSettings", appId: "shop" }, "shop"],
  ["settings/@block/31", { kind: "blockList" }, null],
  [
    "settings/@guard/shop/machines/m1/ip_allow",
    { kind: "guard", guard: { appId: "shop", kind: "machines", id: "m1" } },
    null,
  ],
  ["settings/@grant/moved/w1", { kind: "grant", key: { kind: "moved", name: "w1" } }, null],
  ["settings/@approval/shop/w1", { kind: "approval" }, null],
  ["settings/@approval/@deleted/shop/1-0a", { kind: "deletion" }, null],
  ["settings/@site/shop/w1", { kind: "site" }, null],
  ["settings/@block/31/platform", { kind: "other" }, null],
  ["settings/@grant/later/w1", { kind: "other" }, null],
  ["settings/@later/shop", { kind: "other" }, null],
])("the row %s of apps is parsed as %j", (id, row, app) => {
  expect([parseAppRowId(id), appOfRow(id)]).toEqual([row, app]);
});
