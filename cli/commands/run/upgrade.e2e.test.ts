import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readEffectiveConfig, writeEffectiveConfig } from "#proxy/process/effective-config.ts";
import { claimStateFolder } from "#watchdog/supervisor/state-folder.ts";
import { withAdminToken } from "../../config/admin-token.ts";
import { loadConfig, stateFolderOf } from "../../config/config-file.ts";
import { requireUpgradePath } from "./upgrade-path.ts";
import { replaceProcess, upgrade } from "./upgrade.ts";

test("replaceProcess rejects when the supervisor exits without reporting a result", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-upgrade-"));
  const file = join(directory.path, "patina.toml");
  writeFileSync(file, '[db]\npath = "patina.db"\n[gossip]\nstandalone = true\n', { mode: 0o600 });
  const loaded = loadConfig({ file, mode: "agent" });
  const stateFolder = stateFolderOf(loaded.config);
  const module = new URL("../../../watchdog/supervisor/state-folder.ts", import.meta.url);
  // Without a handler, the upgrade's signal terminates this process.
  const script = `
    import { claimStateFolder } from ${JSON.stringify(module)};
    console.log(claimStateFolder(${JSON.stringify(stateFolder)}));
    process.stdin.resume();`;
  using supervisor = spawn(process.execPath, ["--input-type=module", "--eval", script]);
  await once(supervisor.stdout, "data");
  const paths = { stateFolder, extensionPath: "/nowhere", deadlinePath: "/nowhere" };
  const config = withAdminToken(loaded.config);
  const active = readEffectiveConfig(
    writeEffectiveConfig({ ...loaded, ...paths, config, mode: "agent" }),
  );

  await expect(replaceProcess(active, loaded)).rejects.toMatchObject({
    code: "SUPERVISOR_UNREACHABLE",
    message: expect.stringContaining("the supervisor exited"),
  });
});

test("a dry run of the upgrade names a schema file that the new process could not read", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-upgrade-"));
  const file = join(directory.path, "patina.toml");
  const db = '[db]\npath = "patina.db"\nschema_paths = ["notes.sql"]\n';
  writeFileSync(file, `${db}[gossip]\nstandalone = true\n`, { mode: 0o600 });
  writeFileSync(join(directory.path, "notes.sql"), "-- Köln\n", "latin1");
  const loaded = loadConfig({ file, mode: "agent" });
  const stateFolder = stateFolderOf(loaded.config);
  claimStateFolder(stateFolder);
  const paths = { stateFolder, extensionPath: "/nowhere", deadlinePath: "/nowhere" };
  const config = withAdminToken(loaded.config);
  writeEffectiveConfig({ ...loaded, ...paths, config, mode: "agent" });

  await expect(upgrade({ config: file, dryRun: true })).rejects.toThrow(
    /notes\.sql: line 1 .*not UTF-8/,
  );
});

test("requireUpgradePath accepts a supervisor of 0.8 or later, and rejects an older one", () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-upgrade-"));
  claimStateFolder(directory.path);
  const file = join(directory.path, "supervisor.json");
  const record = JSON.parse(readFileSync(file, "utf8")) as object;
  const upgradeUnder = (version: string): void => {
    writeFileSync(file, JSON.stringify({ ...record, version }));
    requireUpgradePath(directory.path, process.pid);
  };
  for (const version of ["0.8.0", "0.10.0"]) expect(() => upgradeUnder(version)).not.toThrow();
  expect(() => upgradeUnder("0.7.0")).toThrow(/from 0\.7\.0.*needs 0\.8.*restart Patina/);
});
