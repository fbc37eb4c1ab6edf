// @ts-check
/**
 * `test-bundle.js DIRECTORY` builds the bundle from which `.ci/run` starts test hosts. It loads faster than the
 * sources. It has the package's code, links to this checkout's native libraries, and a `bin/patina` executable.
 * DIRECTORY is a new directory inside the checkout.
 */
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { buildRuntime } from "../packing/code.js";
import * as paths from "../setup/paths.js";

const [directory] = process.argv.slice(2);
if (directory === undefined) throw new Error("usage: test-bundle.js DIRECTORY");
const target = resolve(directory);
mkdirSync(target);
await buildRuntime(target);
const carried = join(target, "carried", paths.platformName());
mkdirSync(carried, { recursive: true });
const libraries = {
  crsqlite: paths.crsqlitePath(),
  "sql-deadline": paths.sqlDeadlinePath(),
  "sockets-addon": paths.socketsAddonPath(),
  "http3-addon": paths.http3AddonPath(),
};
for (const [name, path] of Object.entries(libraries)) {
  if (path !== undefined) symlinkSync(path, join(carried, name));
}
symlinkSync(process.execPath, join(carried, "node"));
const script = `exec "\${0%/*}/../carried/${paths.platformName()}/node" "\${0%/*}/../cli/cli.js" "$@"`;
mkdirSync(join(target, "bin"));
writeFileSync(join(target, "bin", "patina"), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
