import { expect, test } from "vitest";
import { redactedConfig } from "./redacted-config.ts";

test.each([
  ["ada:hunter2", "[secret]"],
  [["ada:hunter2"], ["[secret]"]],
])("the default basic_auth %j is redacted, and other defaults are not", (written, shown) => {
  expect(redactedConfig({ proxy: { app_defaults: { basic_auth: written, via: true } } })).toEqual({
    proxy: { app_defaults: { basic_auth: shown, via: true } },
  });
});

test.each([
  { request_headers: { "x-key": "hunter2" } },
  { "Response-Headers": { "x-key": "hunter2" } },
  { request_headers: "x-key: hunter2" },
  { request_header: { "x-key": "hunter2" } },
  { routes: [{ match: [{ headers: { "x-key": "hunter2" } }], respond: { status: 404 } }] },
  { forward_auth: { app: "auth", path: "/check?key=hunter2" } },
])("the secret in the defaults %j is redacted", (defaults) => {
  const shown = JSON.stringify(redactedConfig({ proxy: { app_defaults: defaults } }));
  expect([shown.includes("hunter2"), shown.includes("[secret]")]).toEqual([false, true]);
});
