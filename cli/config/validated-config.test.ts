import { appendFileSync, cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { effectiveConfigFile, writeEffectiveConfig } from "#proxy/process/effective-config.ts";
import { adminTarget, apiTarget, configWarningsAbout } from "../commands/client/targets.ts";
import { effectiveSourceOf } from "../commands/run/effective-source.ts";
import { loadConfig, stateFolderOf } from "./config-file.ts";
import { overridesFromFlags } from "./overrides.ts";
import { findValidatedConfig } from "./validated-config.ts";

const API = 'api.addr = "127.0.0.1:7001"\n';

test.each(["", 'db.path = "data/a.db"\n', 'watchdog.state_folder = "run"\n'])(
  "a command has the same targets with and without the validated copy of the config %j",
  (more) => {
    const { file, stateFolder } = startHost(API + more);
    const targets = () => [apiTarget({ config: file }), adminTarget({ config: file })];
    const fast = targets();
    expect(findValidatedConfig(file)?.stateFolder).toBe(stateFolder);
    writeFileSync(effectiveConfigFile(stateFolder), "{");
    expect([findValidatedConfig(file), targets()]).toEqual([null, fast]);
  },
);

test("the copy is ignored after an edit, so that an invalid key fails the command", () => {
  const { file } = startHost(API);
  appendFileSync(file, 'log.level = "loud"\n');
  expect(() => apiTarget({ config: file })).toThrow(/log\.level/);
});

test("the copy is ignored if the host or the command has other overrides", () => {
  const { file } = startHost(API, ["api.addr=127.0.0.1:7002"]);
  expect(apiTarget({ config: file }).apiAddr).toBe("127.0.0.1:7001");
  const other = startHost(API);
  vi.stubEnv("PATINA__API__ADDR", "127.0.0.1:7003");
  onTestFinished(() => void vi.unstubAllEnvs());
  expect(apiTarget({ config: other.file }).apiAddr).toBe("127.0.0.1:7003");
});

test("a copied host directory does not use the original's state directory", () => {
  const copy = join(createDirectory(), "copy");
  cpSync(join(startHost(API).file, ".."), copy, { recursive: true });
  expect(findValidatedConfig(join(copy, "patina.toml"))).toBeNull();
});

test("a warning about a key is reported although the config has been validated", () => {
  const key = "replica.tombstone_retention_secs";
  expect(configWarningsAbout(key, { config: startHost(`${key} = 60\n`).file })).toHaveLength(1);
});

/** Writes a config file, and the effective config that `patina run` would derive from it. */
function startHost(text: string, flags: string[] = []): { file: string; stateFolder: string } {
  const file = join(createDirectory(), "patina.toml");
  writeFileSync(file, text);
  const overrides = overridesFromFlags(flags);
  const loaded = loadConfig({ file, overrides });
  const stateFolder = stateFolderOf(loaded.config);
  writeEffectiveConfig({ ...effectiveSourceOf(loaded), mode: "edge", stateFolder, overrides });
  return { file, stateFolder };
}

function createDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), "patina-validated-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  return directory;
}
