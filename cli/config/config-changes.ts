/** Compares a running config with the config file, and decides which changes need a restart. */
import { isDeepStrictEqual } from "node:util";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { EffectiveConfig } from "#proxy/process/effective-config.ts";
import { runningSupervisor } from "#watchdog/supervisor/state-folder.ts";
import { withSavedAdminToken } from "./admin-token.ts";
import { type LoadedConfig, loadConfig } from "./config-file.ts";
import { isTable, valueAt } from "./tables.ts";
import { memoryLimitOf } from "./memory-limit.ts";
import { redactedConfig } from "./redacted-config.ts";
import { withMissingDefaults } from "#proxy/config/missing-defaults.ts";

/** A changed key, with both values formatted for display and with secrets redacted. */
export interface ConfigChange {
  readonly key: string;
  readonly from: string;
  readonly to: string;
}

export interface ReloadPlan {
  /** The config file's contents, except that keys which need a restart keep their running values. */
  readonly loaded: LoadedConfig;
  /** Changes that replacing the edge process applies. */
  readonly applied: readonly ConfigChange[];
  readonly needsRestart: readonly ConfigChange[];
}

/**
 * Returns the options of `loadConfig` that describe the resources of a running service. This shell may have
 * different cores and a different memory limit. The limit is the one at startup, unless it has been lowered.
 */
export function resourcesOf({
  config,
  memoryLimitBytes = Infinity,
  stateFolder,
}: Pick<EffectiveConfig, "config" | "memoryLimitBytes" | "stateFolder">): {
  readonly threads: number;
  readonly memoryLimitBytes: number;
} {
  const currentBytes = memoryLimitOf(runningSupervisor(stateFolder) ?? "self");
  return {
    threads: config.proxy.threads,
    memoryLimitBytes: Math.min(memoryLimitBytes, currentBytes),
  };
}

/** Reads the config file again, with the overrides given at startup. Throws like `loadConfig`. */
export function planReload(
  active: Pick<
    EffectiveConfig,
    "config" | "file" | "memoryLimitBytes" | "mode" | "overrides" | "stateFolder"
  >,
): ReloadPlan {
  const { file, mode, overrides } = active;
  // An earlier release may have written the running config. The keys that it lacks are not changes.
  const running = withMissingDefaults(active.config, mode);
  const options = { file, mode, ...resourcesOf(active) };
  const wanted = loadConfig({ ...options, overrides });
  const kept = RESTART_KEYS.filter(({ key }) => differs(running, wanted.config, key.split(".")))
    .flatMap(({ key, together = [] }) => [key, ...together])
    .map((key) => ({ key, value: valueAt(running, key.split(".")), source: "the running config" }));
  const loaded =
    kept.length === 0
      ? wanted
      : loadConfig({ ...options, overrides: [...overrides, ...structuredClone(kept)] });
  const hasToken = running.api.authz?.["bearer-token"] !== undefined;
  const next = withSavedAdminToken(loaded.config, hasToken);
  return {
    loaded,
    applied: changesBetween(running, next),
    needsRestart: changesBetween(next, withSavedAdminToken(wanted.config, hasToken)),
  };
}

function changesBetween(before: PatinaConfig, after: PatinaConfig): ConfigChange[] {
  const [shownBefore, shownAfter] = [redactedConfig(before), redactedConfig(after)];
  const changesAt = (path: readonly string[]): ConfigChange[] => {
    if (!differs(before, after, path)) return [];
    const values = [valueAt(before, path), valueAt(after, path)];
    const names = new Set(values.filter(isTable).flatMap((table) => Object.keys(table)));
    if (names.size > 0 && values.every((value) => value === undefined || isTable(value))) {
      return [...names].flatMap((name) => changesAt([...path, name]));
    }
    const show = (config: unknown): string => JSON.stringify(valueAt(config, path)) ?? "unset";
    return [{ key: path.join("."), from: show(shownBefore), to: show(shownAfter) }];
  };
  return changesAt([]);
}

/** Compares values as JSON, because the running config was stored in that form. */
function differs(before: PatinaConfig, after: PatinaConfig, path: readonly string[]): boolean {
  const stored = (config: PatinaConfig): unknown =>
    JSON.parse(JSON.stringify(valueAt(config, path) ?? null));
  return !isDeepStrictEqual(stored(before), stored(after));
}

/**
 * Keys that the supervisor uses, or that locate the files which the new process must take over.
 * `together` lists the keys whose new values may be invalid or unsafe with the old value.
 */
const RESTART_KEYS: readonly { readonly key: string; readonly together?: readonly string[] }[] = [
  { key: "proxy.http" },
  { key: "proxy.threads" },
  { key: "proxy.tls.addr", together: ["proxy.tls", "proxy.tcp"] },
  { key: "proxy.tcp.ports" },
  { key: "proxy.tcp.host" },
  { key: "proxy.tcp.postgres_addr" },
  { key: "api.addr", together: ["api.authz", "api.tls"] },
  { key: "db.path" },
  { key: "watchdog.state_folder" },
  { key: "watchdog.silence_ms" },
  { key: "alerts" },
];
