import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { socketsAddonPath } from "#scripts/setup/paths.js";
import { openSockets } from "./open-sockets.ts";

const [OTHER_ADDON = ""] = globSync(
  `node_modules/better-sqlite3/**/${process.platform}-${process.arch}.node`,
);

test.each([
  ["is missing", "/nowhere/addon.so", /cannot open|no such file/i],
  ["exports different functions", OTHER_ADDON, /was built for a different version of Patina/],
])(
  "openSockets logs a warning and falls back to Node's sockets if the addon %s",
  (_what, path, reason) => {
    const lines: string[] = [];
    const log = createLogger({ level: "warn", nowMs: () => 0, write: (line) => lines.push(line) });
    expect(openSockets(path, log).name).toBe("node");
    expect(lines).toEqual([expect.stringMatching(reason)]);
  },
);

test.runIf(socketsAddonPath() !== undefined)(
  "openSockets falls back to Node's sockets and logs both versions if the addon was built for another OpenSSL",
  () => {
    const running = process.versions.openssl;
    const other = running.replace(/^\d/, "9");
    const directory = mkdtempSync(join(tmpdir(), "patina-addon-"));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    // Replacing the compiled-in version gives the same result as a build with other headers.
    const addon = readFileSync(socketsAddonPath() ?? "", "latin1");
    const path = join(directory, "addon.so");
    writeFileSync(path, addon.replaceAll(`${running}\0`, `${other}\0`), "latin1");
    const lines: string[] = [];
    const log = createLogger({ level: "warn", nowMs: () => 0, write: (line) => lines.push(line) });
    expect(openSockets(path, log).name).toBe("node");
    expect(lines).toEqual([
      expect.stringContaining(`built for OpenSSL ${other}, but this Node has OpenSSL ${running}`),
    ]);
  },
);
