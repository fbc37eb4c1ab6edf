import { globSync } from "node:fs";
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { openSockets } from "./open-sockets.ts";

const [OTHER_ADDON = ""] = globSync(
  `node_modules/better-sqlite3/**/${process.platform}-${process.arch}.node`,
);

test.each([
  ["is gone", "/nowhere/addon.so", /cannot open|no such file/i],
  ["has other functions", OTHER_ADDON, /is of another version of Patina/],
])("with an addon that %s an edge says so, and uses Node's sockets", (_what, path, reason) => {
  const lines: string[] = [];
  const log = createLogger({ level: "warn", nowMs: () => 0, write: (line) => lines.push(line) });
  expect(openSockets(path, log).name).toBe("node");
  expect(lines).toEqual([expect.stringMatching(reason)]);
});
