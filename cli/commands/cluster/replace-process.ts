/** Applies a join to a running host, whose process would keep its former keys or stay superseded. */
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { GlobalOptions } from "../client/targets.ts";
import { runningOn, upgrade } from "../run/upgrade.ts";

/** Does nothing if Patina is not running. The `--set` flags of a join do not apply to the new process. */
export async function replaceProcess(
  config: PatinaConfig,
  flags: GlobalOptions & { readonly config: string },
): Promise<void> {
  const options = { ...flags, set: [] };
  if (runningOn(config.db.path, options) !== null) await upgrade(options);
}
