import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { planReload, type ReloadPlan } from "./config-changes.ts";
import { loadConfig } from "./config-file.ts";
import { overridesFromFlags } from "./overrides.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-changes-"));
const file = join(folder, "patina.toml");
afterAll(() => rmSync(folder, { recursive: true }));

test("another spelling of the same value is not a change", () => {
  const plan = planFor("proxy.idle_timeout_ms = 30000", 'proxy.idle_timeout_ms = "30s"');
  expect(plan).toMatchObject({ applied: [], needsRestart: [] });
});

test("keys that an earlier release did not store are not changes", () => {
  const plan = planFor("", "", (config) => Reflect.deleteProperty(config.proxy, "outliers"));
  expect(plan).toMatchObject({ applied: [], needsRestart: [] });
});

test("a flag given at startup still overrides the file", () => {
  expect(planFor("", 'log.level = "debug"').applied).toEqual([]);
});

test("a changed secret is listed without its value", () => {
  const { applied } = planFor('api.authz.bearer-token = "a"', 'api.authz.bearer-token = "b"');
  expect(applied).toEqual([
    { key: "api.authz.bearer-token", from: '"[secret]"', to: '"[secret]"' },
  ]);
});

test("keys that need a restart keep their running values while the others are applied", () => {
  const { loaded, applied, needsRestart } = planFor(
    "",
    `proxy.attempts_max = 2
    proxy.tls = { addr = ":8443", certificates = [{ cert_file = "a", key_file = "b" }] }
    alerts.attempts_max = 2`,
  );
  expect(applied).toEqual([{ key: "proxy.attempts_max", from: "4", to: "2" }]);
  expect(needsRestart.map(({ key }) => key).toSorted()).toEqual([
    "alerts.attempts_max",
    "proxy.tls.addr",
    "proxy.tls.certificates",
  ]);
  expect(loaded.config.proxy.tls.addr).toBeUndefined();
});

test("an API that stays on a public address until the restart keeps its token", () => {
  const { loaded, applied } = planFor('api = { addr = ":8081", authz.bearer-token = "a" }', "");
  expect(applied).toEqual([]);
  expect(loaded.config.api.authz).toEqual({ "bearer-token": "a" });
});

/** Plans the reload of an edge that was started with `before` and `--set log.level=warn`. */
function planFor(before: string, after: string, edit?: (config: PatinaConfig) => void): ReloadPlan {
  const overrides = overridesFromFlags(["log.level=warn"]);
  writeFileSync(file, `gossip.plaintext = true\n${before}`);
  const config = JSON.parse(JSON.stringify(loadConfig({ file, overrides }).config)) as PatinaConfig;
  edit?.(config);
  writeFileSync(file, `gossip.plaintext = true\n${after}`);
  return planReload({ config, file, mode: "edge", overrides, stateFolder: folder });
}
