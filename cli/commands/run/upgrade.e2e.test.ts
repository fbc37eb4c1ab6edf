import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import {
  adminPathOf,
  readEffectiveConfig,
  writeEffectiveConfig,
} from "../../../proxy/process/effective-config.ts";
import { AdminServer } from "../../../replica/admin/admin-server.ts";
import { withAdminToken } from "../../config/admin-token.ts";
import { loadConfig, stateFolderOf } from "../../config/config-file.ts";
import { requireUpgradePath } from "./upgrade-path.ts";
import { replaceProcess } from "./upgrade.ts";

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

test.each([
  ["a live peer", { members: [{ state: "alive" }] }, "UPGRADE_REFUSED"],
  ["a restricted host", { members: [], restrictedHosts: [{}] }, "UPGRADE_REFUSED"],
  ["only stopped peers", { members: [{ state: "down" }] }, undefined],
])(
  "requireUpgradePath for a host of 0.5 with %s decides by the running cluster",
  async (_, value, code) => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-upgrade-"));
    const file = join(directory.path, "patina.toml");
    writeFileSync(file, '[db]\npath = "patina.db"\n[gossip]\nstandalone = true\n', { mode: 0o600 });
    const loaded = loadConfig({ file, mode: "agent" });
    const paths = {
      stateFolder: directory.path,
      extensionPath: "/nowhere",
      deadlinePath: "/nowhere",
    };
    const running = readEffectiveConfig(
      writeEffectiveConfig({ ...loaded, ...paths, mode: "agent" }),
    );
    Reflect.deleteProperty(running, "format");
    Reflect.deleteProperty(running.config, "sites");
    const server = new AdminServer({
      path: adminPathOf(running),
      log: createLogger({ level: "warn", nowMs: Date.now, write: (line) => expect.fail(line) }),
      async *handler() {
        yield { kind: "json", value };
      },
    });
    await server.listen();
    onTestFinished(() => server.close());

    const outcome: unknown = await requireUpgradePath(running).catch((error: unknown) => error);
    expect((outcome as { code: string } | undefined)?.code).toBe(code);
  },
);
