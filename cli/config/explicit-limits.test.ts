import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { loadConfig } from "./config-file.ts";

test.each([
  ["", {}],
  ["proxy.body_bytes_max = 1000", { body_bytes_max: 1_000 }],
  ["proxy.response_timeout_ms = 60000", { response_timeout_ms: 60_000 }],
  ['proxy.body_timeout_ms = "5s"', { body_timeout_ms: 5_000 }],
  ["proxy.body_bytes_max = 1000\nproxy.app_defaults.body_bytes_max = 7", { body_bytes_max: 7 }],
  ['proxy.body_bytes_max = 1000\nsites.limit_profile = "relaxed"', {}],
])("the config %j gives the limits %j priority over the relaxed profile", (text, expected) => {
  expect(load(text).proxy.app_defaults).toEqual(expected);
});

test("a limit from the environment has the same priority as one in the file", () => {
  const { proxy } = load("", { PATINA__PROXY__BODY_BYTES_MAX: "1000" });
  expect(proxy.app_defaults).toEqual({ body_bytes_max: 1_000 });
});

function load(text: string, environment: Record<string, string> = {}) {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-limits-"));
  const file = join(directory.path, "patina.toml");
  writeFileSync(file, text);
  return loadConfig({ file, environment }).config;
}
