import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { effectiveConfigFile } from "#proxy/process/effective-config.ts";
import { withAdminToken } from "./admin-token.ts";
import { loadConfig, stateFolderOf } from "./config-file.ts";
import { upgradeSteps } from "./upgrade-steps.ts";

const SITES = 'sources.files.path = "sites"';
const DECIDED = "api.authz.required = true";

test.each([
  ["no token", "", ["api.authz.required"]],
  ["an empty [api.authz]", "[api.authz]", ["api.authz.required"]],
  ["api.authz.required = true", DECIDED, []],
  ["api.authz.required = false", "api.authz.required = false", []],
  ["a new token", 'api.authz.bearer-token = "secret"', []],
  ["sites", `${DECIDED}\n${SITES}`, ["sites.limit_profile"]],
  ["sites and a chosen profile", `${DECIDED}\n${SITES}\nsites.limit_profile = "relaxed"`, []],
])("upgradeSteps for a host of 0.8 with %s names the keys that apply", (_, text, keys) => {
  expect(keysFor(text, { isOld: true })).toEqual(keys);
});

test("upgradeSteps names the limits of app tokens only if the host has scoped tokens", () => {
  const chosen = `${DECIDED}\nlocal_services.token_containers = "all"`;
  expect(keysFor(DECIDED, { isOld: true, hasTokens: true })).toEqual([
    "local_services.token_ports",
    "local_services.token_containers",
  ]);
  expect(keysFor(chosen, { isOld: true, hasTokens: true })).toEqual(["local_services.token_ports"]);
});

test("upgradeSteps names nothing for a host that has run this version", () => {
  expect(keysFor(SITES, { isOld: false, hasTokens: true })).toEqual([]);
});

/** Returns the keys in the steps for a config. The host's generated token exists, as it does after a rollback. */
function keysFor(
  text: string,
  { isOld, hasTokens = false }: { isOld: boolean; hasTokens?: boolean },
): string[] {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-steps-"));
  const file = join(directory.path, "patina.toml");
  writeFileSync(file, text);
  const loaded = loadConfig({ file });
  const current = withAdminToken(loaded.config);
  const old = { ...current, api: { addr: current.api.addr }, local_services: {}, sites: {} };
  const stateFolder = stateFolderOf(current);
  mkdirSync(stateFolder);
  writeFileSync(
    effectiveConfigFile(stateFolder),
    JSON.stringify({ mode: "edge", config: isOld ? old : current }),
  );
  if (hasTokens) writeFileSync(`${current.db.path}.tokens`, "{}");
  return upgradeSteps(loaded, stateFolder).map((line) => line.split(": ")[1]!);
}
