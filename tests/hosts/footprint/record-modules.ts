/** Preloaded into each thread of a host. Appends the modules that the thread loads to a file with its name. */
import { appendFileSync } from "node:fs";
import { registerHooks } from "node:module";
import { basename, join } from "node:path";
import { threadName } from "node:worker_threads";

const name = threadName || basename(process.argv[1] ?? "", ".ts");
const file = join(process.env["MODULE_RECORDS"] ?? "", name);
registerHooks({
  load(url, context, next) {
    appendFileSync(file, `${url}\n`);
    return next(url, context);
  },
});

// Node's internal modules bypass the hooks.
const internals = Reflect.get(process, "moduleLoadList") as string[];
setInterval(() => appendFileSync(file, `${internals.splice(0).join("\n")}\n`), 500).unref();
