import { expect, test } from "vitest";
import { patchSettingsColumn, readSettingPath } from "#model/settings/settings-patch.ts";
import { APP_SETTINGS } from "./settings.ts";
import { SETTINGS_LENGTH_MAX } from "#model/settings/settings-schema.ts";

test.each([
  [
    '{"later":1,"limit_by":"bytes"}',
    { via: true },
    [],
    '{"via":true,"later":1,"limit_by":"bytes"}',
  ],
  ['{"VIA":"on"}', { via: false }, [], '{"via":false}'],
  ['{"Limit-By":"bytes"}', {}, ["limit_by"], "{}"],
  ["no JSON", { via: true }, [], '{"via":true}'],
  ['{"request_headers":{"A.b":"1"}}', {}, ["request_headers.a.B"], "{}"],
  [
    '{"request_headers":{"a":"1"}}',
    { request_headers: { b: null } },
    [],
    '{"request_headers":{"a":"1","b":null}}',
  ],
])("%s with %j and without %j is %s", (column, set, names, value) => {
  const unset = names.map((name) => readSettingPath(APP_SETTINGS, name)!);
  expect(patchSettingsColumn(APP_SETTINGS, column, { set, unset })).toEqual({ ok: true, value });
});

test("patches cannot add up to settings that edges would ignore", () => {
  const long = "x".repeat(5_000);
  const patch = { set: { request_headers: { b: long } }, unset: [] };
  const many = Object.fromEntries(Array.from({ length: 32 }, (_, at) => [`h${at}`, ""]));
  for (const before of [
    { later: "x".repeat(SETTINGS_LENGTH_MAX - 100) },
    { request_headers: { a: long } },
    { request_headers: many },
  ]) {
    expect(patchSettingsColumn(APP_SETTINGS, JSON.stringify(before), patch).ok).toBe(false);
  }
});

test("removing the last access rule restores the app's own required regions", () => {
  const regions = { required_regions: ["ams"] };
  const column = APP_SETTINGS.toColumn({ ...regions, ip_deny: ["192.0.2.1"] });
  expect(JSON.parse(column ?? "")).toMatchObject({ required_regions: ["needs:ip_deny"] });
  const unset = [{ name: "ip_deny", key: null }];
  expect(patchSettingsColumn(APP_SETTINGS, column, { set: {}, unset })).toEqual({
    ok: true,
    value: JSON.stringify(regions),
  });
});

test.each([
  '{"ip_allow":["192.0.2.0/99"]}',
  '{"ip_allow":[',
  '{"required_regions":["needs:later"]}',
])("patching another setting of %s does not unprotect the app", (column) => {
  const patched = patchSettingsColumn(APP_SETTINGS, column, { set: { via: true }, unset: [] });
  const { brokenRules } = APP_SETTINGS.readColumn((patched.ok && patched.value) || "");
  expect(brokenRules).toHaveLength(1);
});
