import { readFileSync } from "node:fs";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { APP_SETTINGS } from "./settings.ts";

const NAMES = APP_SETTINGS.names;

test.each([
  [{ "Body-Timeout-MS": "1m 30s" }, { body_timeout_ms: 90_000 }],
  [{ responseTimeoutMs: 500n }, { response_timeout_ms: 500 }],
  [{ body_bytes_max: "10m" }, { body_bytes_max: 10_485_760 }],
  [{ body_bytes_max: "1.5 GB" }, { body_bytes_max: 1_500_000_000 }],
  [
    { queue_share: "10 %", via: "Off", sticky_cookie: null },
    { queue_share: 0.1, via: false },
  ],
  [{ required_regions: "FRA, ams,fra" }, { required_regions: ["fra", "ams"] }],
  [
    { request_headers: { "X-A": 1, "X-B": false } },
    { request_headers: { "x-a": "1", "x-b": null } },
  ],
])("%o is read as %o", (written, settings) => {
  expect(APP_SETTINGS.read(written)).toEqual({ settings, problems: [] });
});

test.each([
  ["idle_timeout", 1_000],
  ["body_timeout_ms", 60],
  ["body_bytes_max", -1],
  ["body_bytes_max", ""],
  ["buffer_bytes_max", "1GB"],
  ["queue_share", 50],
  ["sticky_cookie", "a; Domain=example"],
  ["sticky_issued_header", "Content-Length"],
  ["sticky_issued_header", "Client-Cert"],
  ["sticky_issued_header", "X_Forwarded_For"],
  ["sticky_issued_header", "Set-Cookie"],
  ["sticky_cookie_attributes", "Path=/\r\nx: 1"],
  ["sticky_cookie_attributes", "SameSite=Sometimes"],
  ["request_headers", { Content_Length: "0" }],
  ["request_headers", { "patina-force-region": "syd" }],
  ["response_headers", { a: "1\r\nb: 2" }],
])("%s = %j is a problem, and the other settings count", (name, value) => {
  expect(APP_SETTINGS.read({ [name]: value, via: true })).toEqual({
    settings: { via: true },
    problems: [{ name, allowed: expect.any(String) }],
  });
});

test.each(["{", "[]", "null", "[".repeat(2 ** 18), `{"via":true${" ".repeat(2 ** 19)}}`])(
  "a column that is too long or not an object has no settings: case %#",
  (column) => {
    expect(APP_SETTINGS.readColumn(column)).toMatchObject({
      settings: {},
      problems: [{ name: "" }],
    });
  },
);

test("whatever is written, what can be used of it reads as the same again", async () => {
  const value = fc.oneof(fc.jsonValue({ maxDepth: 2 }), fc.nat(), fc.double({ min: 0, max: 1 }));
  await fc.assert(
    fc.property(fc.dictionary(fc.constantFrom(...NAMES), value), (written) => {
      const { settings } = APP_SETTINGS.read(written);
      expect(APP_SETTINGS.readColumn(APP_SETTINGS.toColumn(settings) ?? "")).toEqual({
        settings,
        problems: [],
        brokenRules: [],
      });
    }),
  );
});

test("the page of settings has each in its table", () => {
  const page = readFileSync(
    new URL("../../docs/reference/app-settings.md", import.meta.url),
    "utf8",
  );
  const firstCells = page.match(/^\| [^|]+/gm)?.join() ?? "";
  expect(NAMES.filter((name) => !firstCells.includes(`\`${name}\``))).toEqual([]);
});

test("an app whose machines would not start again cannot have them stopped", () => {
  expect(APP_SETTINGS.read({ auto_stop_after_ms: "5m", min_machines_running: "2" })).toEqual({
    settings: { min_machines_running: 2 },
    problems: [{ name: "auto_stop_after_ms", allowed: "only with auto_start_machines: true" }],
  });
});
