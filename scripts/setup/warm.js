// @ts-check
/**
 * Fills Node's compile cache by loading the modules of `patina run` and the other commands. Setup
 * runs this script on the pinned Node.
 *
 * An edge that the watchdog restarts is killed before it can write the cache itself, and the cache
 * halves its restart time. In addition, a thread with a cache miss loads the TypeScript compiler
 * and retains its 8 MiB.
 *
 * Node keeps a separate cache for each set of V8 flags, so the script runs again with the flags
 * that `proxy/process/v8-flags.ts` sets at startup, and then with those for threads that start later.
 */
import { spawnSync } from "node:child_process";
import { globSync, readdirSync } from "node:fs";
import { flushCompileCache } from "node:module";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { rootFolder } from "./paths.js";

const pass = process.argv[2] ?? "commands";

/** Modules that can be imported without side effects. */
const modules = [
  ...readdirSync(join(rootFolder, "cli", "commands"), { recursive: true, encoding: "utf8" })
    .filter((name) => /(?<!\.test)\.ts$/.test(name))
    .map((name) => join("cli", "commands", name)),
  "proxy/process/app.ts",
  "proxy/data-plane/data-plane.ts",
  "proxy/process/warm-up/warm-up.ts",
  "proxy/usage/usage-saver.ts",
  "proxy/table-builder/saved-table/first-table.ts",
  "proxy/process/table/table-start.ts",
  "proxy/dns/dns-server.ts",
  "replica/store/thread/store-worker.ts",
  "replica/replica.ts",
  "replica/corrosion/corrosion-mirror.ts",
  "replica/driver/quic/backends/plaintext-engine.ts",
  "watchdog/watchdog.ts",
];
/** Entry points of processes, threads and control services, which are compiled without being run. */
const entries = [
  "cli/cli.ts",
  "cli/quick-proxy/proxy-main.ts",
  "proxy/edge-main.ts",
  "proxy/process/relay/relay-main.ts",
  "proxy/process/threads/certificate-thread.ts",
  "proxy/process/threads/data-plane-thread.ts",
  "proxy/process/threads/dns-thread.ts",
  "proxy/process/threads/replica-thread.ts",
  "proxy/process/threads/stdout-thread.ts",
  "proxy/process/threads/store-thread.ts",
  "proxy/process/threads/table-thread.ts",
  "proxy/process/threads/trace-thread.ts",
  "proxy/process/threads/watchdog-preload.ts",
  "watchdog/log/log-thread.ts",
  ...globSync("proxy/control/**/service.ts", { cwd: rootFolder }),
  "proxy/control/sources/source-thread.ts",
  "proxy/control/sources/files/file-source.ts",
  "replica/api/body/body-worker.ts",
  "replica/query/query-worker.ts",
  "replica/subscriptions/subscription-worker.ts",
  "watchdog/driver/watchdog-thread.ts",
  "watchdog/supervisor/driver/hold-sockets-thread.ts",
  "watchdog/supervisor/main.ts",
];

for (const path of pass === "late-threads" ? [] : modules) {
  // Ignore import errors. The command that needs the module will report them.
  await import(urlOf(path)).catch(() => {});
}
for (const path of entries) {
  const source = `import "data:text/javascript,throw 0"; import ${JSON.stringify(urlOf(path))};`;
  // The first import throws, so the entry point is compiled but never evaluated.
  await import(`data:text/javascript,${encodeURIComponent(source)}`).catch(() => {});
}
flushCompileCache();
if (pass === "commands") {
  const { STARTUP_FLAGS, STEADY_FLAGS } = await import("../../proxy/process/v8-flags.ts");
  const script = fileURLToPath(import.meta.url);
  spawnSync(process.execPath, [...STARTUP_FLAGS, script, "edge"]);
  spawnSync(process.execPath, [...STARTUP_FLAGS, ...STEADY_FLAGS, script, "late-threads"]);
}
process.exit(0);

/** @param {string} path Path relative to the project root. */
function urlOf(path) {
  return pathToFileURL(join(rootFolder, path)).href;
}
