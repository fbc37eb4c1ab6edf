import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { builtSocketsAddonPath } from "#scripts/setup/paths.js";
import { currentLibraries, requireCurrentLibraries } from "./current-libraries.ts";

test("an addon that was built for other sources prevents an upgrade until it is rebuilt", () => {
  using cache = mkdtempDisposableSync(join(tmpdir(), "patina-libraries-"));
  const env = { XDG_CACHE_HOME: cache.path };
  const built = builtSocketsAddonPath(env);
  const addonPath = join(dirname(built), "sockets-addon-0123456789ab.so");
  const paths = { extensionPath: "/opt/crsqlite", deadlinePath: "/opt/sql-deadline", addonPath };
  expect(() => requireCurrentLibraries(paths, env)).toThrow("use patina upgrade");

  mkdirSync(dirname(built));
  writeFileSync(built, "");
  expect(() => requireCurrentLibraries(paths, env)).not.toThrow();
  expect(currentLibraries(paths, env).addonPath).toBe(built);
});
