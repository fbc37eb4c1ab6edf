/**
 * `patina check`: validates a config file the way `run` or `agent` would, prints the effective
 * config and the memory budget, and reports anything else that would prevent startup on this host.
 */
import { existsSync } from "node:fs";
import { errorText, PatinaError } from "#base/errors.ts";
import { socketPathOf } from "#model/rows/service-via.ts";
import type { Mode } from "#proxy/config/host-role.ts";
import {
  accessWarnings,
  listenersOf,
  type ListenerAccess,
} from "#proxy/process/listener-access.ts";
import { aboutGlobalReplica } from "#proxy/process/replicas/global-replica-config.ts";
import { LocalTargets } from "#proxy/relay/host/local-targets.ts";
import { authenticationWarningsOf } from "#replica/gossip-options.ts";
import type { HostnameDocument } from "#replica/store/write/objects.ts";
import { certificateRemarks, dnsSecretWarnings } from "../../config/certificate-warnings.ts";
import { loadConfig, type LoadedConfig, stateFolderOf } from "../../config/config-file.ts";
import { http3AddonPath, socketsAddonPath } from "#scripts/setup/paths.js";
import { printJson, remark } from "../../terminal/output.ts";
import { overridesFromFlags } from "../../config/overrides.ts";
import { mebibytes, type MemoryBudget } from "../../config/memory-budget.ts";
import { memoryLimitOf } from "../../config/memory-limit.ts";
import { readableSecrets } from "../../config/readable-secrets.ts";
import { redactedConfig } from "../../config/redacted-config.ts";
import { requireQuicBackends } from "../../config/native-components.ts";
import { checkStart, findRunningProcess } from "../../config/start-check.ts";
import { upgradeSteps } from "../../config/upgrade-steps.ts";
import { overridesFromGlobals, type GlobalOptions } from "../client/targets.ts";
import { hasAuthentication } from "#proxy/filters/auth-mistakes.ts";
import { loadFiles, unusedProtections } from "../apps/object-files.ts";
import { foldColumns } from "../../terminal/listing.ts";
import { alignColumns } from "../../terminal/text-table.ts";

/**
 * Prints the effective config as JSON, with secrets redacted. Throws `CONFIG_INVALID` with all
 * config errors. Unless `fileOnly` is set, it then runs the startup checks and throws one error
 * that lists every failure.
 */
export async function check(
  options: GlobalOptions & {
    readonly config: string;
    readonly set?: string[];
    readonly agent?: boolean;
    readonly fileOnly?: boolean;
  },
): Promise<void> {
  const mode = options.agent === true ? "agent" : "edge";
  const load = options.fileOnly === true ? loadConfig : loadWithServiceLimit;
  const loaded = load({
    file: options.config,
    overrides: [...overridesFromGlobals(options), ...overridesFromFlags(options.set ?? [])],
    environment: process.env,
    mode,
  });
  const { config, file, hash, warnings, memory } = loaded;
  if (options.fileOnly !== true) await requireQuicBackends(config);
  printJson(redactedConfig(config));
  remark([...warnings, `${options.config} is valid (sha256 ${hash.slice(0, 12)})`]);
  const stateFolder = stateFolderOf(config);
  const found = options.fileOnly === true ? null : await checkStart({ config, mode, stateFolder });
  const running = found?.running ?? null;
  if (running !== null) {
    remark(
      `Patina is already running with this config (pid ${running.pid}), so its ports and` +
        " database lock are not reported as conflicts",
    );
  }
  const { mode: runningMode = mode, inherited = [] } = running ?? {};
  const listeners = listenersOf({ config, stateFolder, mode: runningMode, inherited });
  remark(["", ...accessTable(listeners), ""]);
  if (memory !== undefined) remark([...memoryTable(memory), ""]);
  // With an external data source, `[gossip]` is generated and not written by the operator.
  const gossip = config.replica.engine === "patina" ? authenticationWarningsOf(config.gossip) : [];
  const ofGlobal =
    config.global === undefined ? [] : authenticationWarningsOf(config.global.gossip);
  const open = [
    ...gossip.map(({ msg }) => msg),
    ...ofGlobal.map(({ msg }) => aboutGlobalReplica(msg)),
  ];
  const onHost = found === null ? [] : [...readableSecrets({ config, file }), ...found.warnings];
  if (found !== null && mode === "edge") onHost.push(...(await dnsSecretWarnings(config)));
  if (found !== null && mode === "edge" && config.proxy.http3 && !hasHttp3Addons()) {
    onHost.push("proxy.http3: a native addon is disabled or missing, so clients will use TCP");
  }
  if (memory?.warning) onHost.push(memory.warning);
  const remarks = [...accessWarnings(config), ...open, ...onHost];
  remark(remarks.map((text) => `warning: ${text}`));
  if (found !== null) remark(upgradeSteps(loaded, stateFolder));
  const fileErrors = checkWatchedFiles(config, runningMode);
  const problems = found?.problems ?? [];
  const [first] = problems;
  if (first === undefined) {
    if (fileErrors.length > 0) throw new PatinaError("CONFIG_INVALID", fileErrors.join("\n"));
    return;
  }
  const command = mode === "edge" ? "patina run" : "patina agent";
  const lines = problems.map(errorText);
  throw new PatinaError(
    first.code,
    [...fileErrors, `${command} would fail to start on this host:`, ...lines].join("\n"),
  );
}

/** Prints the warnings about the files in `sources.files.path`, and returns their errors. */
function checkWatchedFiles(config: LoadedConfig["config"], mode: Mode): readonly string[] {
  const { sources, replica } = config;
  if (sources.files === undefined) return [];
  const { path, env } = sources.files;
  if (!existsSync(path)) {
    remark(`warning: sources.files.path: ${path} does not exist, so no sites were checked`);
    return [];
  }
  const environment = { allowed: env, values: process.env, isOffline: true };
  const { objects, errors, warnings } = loadFiles([path], replica.node, environment);
  const hasOtherSources = (sources.docker ?? sources.consul ?? sources.kubernetes) !== undefined;
  const hasDefaultAuth = hasAuthentication(config.proxy.app_defaults);
  const unused =
    errors.length > 0 ? [] : unusedProtections(objects, { hasOtherSources, hasDefaultAuth });
  remark([...warnings, ...unused].map((text) => `warning: ${text}`));
  // A worker host does not know the edges' config.
  if (mode === "edge") {
    const hostnames = objects.flatMap(({ declaration: { kind, document } }) =>
      kind === "hostnames" ? (document as HostnameDocument) : [],
    );
    remark(certificateRemarks(hostnames, config));
  }
  // On a restricted host, `LocalTargets` reads a certificate, which `--file-only` must not need.
  if (config.uplink !== undefined) return errors;
  const targets = new LocalTargets(config, stateFolderOf(config));
  const socketErrors = objects.flatMap(({ file, declaration: { document } }) =>
    ("services" in document ? document.services : []).flatMap(({ address }) => {
      const socket = socketPathOf(address);
      const problem = socket && targets.socketProblemOf(socket);
      return problem ? `${file}: ${problem}` : [];
    }),
  );
  return [...errors, ...socketErrors];
}

/** Uses the memory limit of the running service, if there is one, because this shell has another. */
function loadWithServiceLimit(options: Parameters<typeof loadConfig>[0]): LoadedConfig {
  const loaded = loadConfig(options);
  const { config } = loaded;
  const running = findRunningProcess({
    config,
    mode: options.mode ?? "edge",
    stateFolder: stateFolderOf(config),
  });
  return running === null
    ? loaded
    : loadConfig({ ...options, memoryLimitBytes: memoryLimitOf(running.pid) });
}

function accessTable(listeners: readonly ListenerAccess[]): string[] {
  const head = [
    "LISTENER",
    "ADDRESS",
    "PROTOCOL",
    "REACHABLE FROM",
    "PROTECTED BY",
    "ALLOWS CLIENTS TO",
  ];
  const rows = listeners.map(({ name, address, protocol, reachedFrom, protectedBy, allows }) => {
    return [name, address, protocol, reachedFrom, protectedBy, allows];
  });
  // The table goes to stderr, which stays on the terminal when the config is redirected.
  return (process.stderr.isTTY ? foldColumns : alignColumns)([head, ...rows]);
}

function memoryTable({ limitBytes, budgetBytes, uses }: MemoryBudget): string[] {
  const rows = uses.map(({ name, bytes, setting }) => [name, mebibytes(bytes), setting]);
  const totalBytes = uses.reduce((sum, { bytes }) => sum + bytes, 0);
  const source =
    budgetBytes === limitBytes
      ? "the cgroup's limit or the total memory"
      : "proxy.memory_budget_bytes";
  return alignColumns([
    ["MEMORY FOR", "AT MOST", "SET BY"],
    ...rows,
    ["total", mebibytes(totalBytes), ""],
    ["memory budget", mebibytes(budgetBytes), source],
  ]);
}

function hasHttp3Addons(): boolean {
  return http3AddonPath() !== undefined && socketsAddonPath() !== undefined;
}
