import { expect, test } from "vitest";
import { approvalRowId } from "#model/rows/approvals.ts";
import { networks } from "#model/settings/network-setting.ts";
import { SettingsSchema } from "#model/settings/settings-schema.ts";
import { applyOwnerRule, hasNoSingleWriter } from "./owner-rule.ts";

const SCHEMA = new SettingsSchema({ ip_allow: networks }, ["ip_allow"]);
const TAMPERED = {
  owner: "one",
  ownerActors: new Set(["owner"]),
  writerByColumn: new Map([
    ["settings", "owner"],
    ["default_service", "other"],
  ]),
};

test("an app whose settings another host has removed denies every request", () => {
  const writerByColumn = new Map([
    ["node_id", "owner"],
    ["settings", "other"],
  ]);
  const { row } = applyOwnerRule(
    "apps",
    { id: "a", settings: null },
    { ...TAMPERED, writerByColumn },
  );
  expect(SCHEMA.readColumn(String(row?.["settings"])).brokenRules).toEqual(["owner_rule"]);
});

test("an app that another host has added in the owner's name is ignored", () => {
  const row = { id: "a", default_service: "admin", settings: '{"via":true}' };
  expect(applyOwnerRule("apps", row, { ...TAMPERED, ownerActors: new Set() }).row).toBeNull();
});

test("an app with access rules that another host has modified denies every request", () => {
  const settings = SCHEMA.toColumn({ ip_allow: ["192.0.2.1"] });
  const { row } = applyOwnerRule("apps", { id: "a", default_service: "admin", settings }, TAMPERED);
  expect(row?.["default_service"]).toBeNull();
  expect(SCHEMA.readColumn(String(row?.["settings"])).brokenRules).toEqual(["owner_rule"]);
});

test("any member may write the record of an approval", () => {
  const key = [approvalRowId({ app: "shop", host: "home" })];
  expect(hasNoSingleWriter({ table: "apps", key, row: { node_id: "" } })).toBe(true);
});
