/**
 * Reads `patina.toml`, applies overrides from environment variables and flags, and validates the
 * result. All errors are reported together, each with its file, key, actual value and allowed
 * values.
 *
 * Precedence, highest first: flags, Patina's environment variables (`PATINA__GOSSIP__ADDR`),
 * Corrosion's environment variables (`GOSSIP__ADDR`), the file, defaults. Relative paths are
 * resolved against the config file's directory.
 */
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { basename, dirname, extname, resolve } from "node:path";
import type { z } from "zod";
import { PatinaError } from "#base/errors.ts";
import { agentConfigFile, configFile, type PatinaConfig } from "#proxy/config/config.ts";
import { effectiveConfigFile, readEffectiveConfig } from "#proxy/process/effective-config.ts";
import type { Mode } from "#proxy/config/host-role.ts";
import { gossipSection, unprotectedAddresses } from "#replica/config.ts";
import { type PathRemark, withAbsolutePaths } from "./config-paths.ts";
import {
  ignoredKeyNote,
  canonicalKey,
  looksSecurityRelated,
  removeKey,
  translateForms,
  translateNames,
} from "./corrosion-config.ts";
import { isTable, valueAt } from "./tables.ts";
import { withExplicitLimits } from "./explicit-limits.ts";
import { rejectSharedFiles, withDefaultGlobalPath } from "./global-files.ts";
import { type MemoryBudget, withMemoryBudget } from "./memory-budget.ts";
import { memoryLimitOf } from "./memory-limit.ts";
import { defaultNodeName, savedNodeName } from "./node-name.ts";
import { environmentOverrides, type Override } from "./overrides.ts";
import {
  describeIssues,
  foreignSyntaxWarnings,
  ignoredKeyWarning,
  retentionWarnings,
  unitWarnings,
} from "./config-problems.ts";
import { hashInput, readToml } from "./toml-file.ts";
import { withCanonicalValues } from "./typed-values.ts";

/** A validated config, with its source file, hash and warnings. */
export interface LoadedConfig {
  readonly config: PatinaConfig;
  /** Absolute path of the config file. */
  readonly file: string;
  /** SHA-256 of the effective config, in hexadecimal. */
  readonly hash: string;
  /** See `hashInput`. */
  readonly inputHash: string;
  /**
   * One line for each ignored Corrosion key, unexpanded path, doubtful unit or syntax, or
   * unprotected API address.
   */
  readonly warnings: readonly string[];
  /** True if `replica.node` is neither configured nor saved, so that it has a new default. */
  readonly hasNewNodeName: boolean;
  /** Returns whether the file, the environment or a flag sets a dotted key. */
  readonly isSet: (key: string) => boolean;
  /** Undefined for an agent. */
  readonly memory: MemoryBudget | undefined;
}

/**
 * Loads and validates a config file, without side effects. Throws `CONFIG_INVALID` with one line
 * per error, or `CONFIG_UNREADABLE`.
 */
export function loadConfig(options: {
  readonly file: string;
  readonly overrides?: readonly Override[];
  readonly environment?: Readonly<Record<string, string | undefined>>;
  /**
   * In `agent` mode, a Corrosion config file is accepted unchanged: unknown keys and an
   * unauthenticated public API only cause warnings. An unknown key that looks security-related is
   * still an error. In `edge` mode, the default, all of these are errors.
   */
  readonly mode?: Mode;
  /**
   * Value of `proxy.threads` if it is not configured. Default: one per core available to this
   * process, as far as the memory budget allows.
   */
  readonly threads?: number;
  /** The memory limit from which an edge's defaults are derived. Default: the limit of this process. */
  readonly memoryLimitBytes?: number;
  /** Value of `replica.node` if it is neither configured nor saved. Default: the hostname. */
  readonly node?: string;
}): LoadedConfig {
  const file = resolve(options.file);
  const overrides = [
    ...environmentOverrides(options.environment ?? {}),
    ...(options.overrides ?? []),
  ];
  const { raw, text: fileText } = readToml(file);
  const inputHash = hashInput(file, raw, overrides);
  // Translate Corrosion's key names first, so that an override applies whichever name the file
  // uses.
  const twice = translateNames(raw).map((text) => `${file}: ${text}`);
  const sourceByKey = new Map<string, string>();
  for (const { key, value, source } of overrides) {
    setKey(raw, canonicalKey(key).split("."), value);
    sourceByKey.set(canonicalKey(key), source);
  }
  if (twice.length > 0) throw new PatinaError("CONFIG_INVALID", twice.join("\n"));
  const { threads } = options;
  const isConfigured = (valueAt(raw, THREADS) ?? 0) !== 0;
  if (threads !== undefined && !isConfigured) setKey(raw, THREADS, threads);
  translateForms(raw);
  const written = { file, text: fileText, raw, sourceByKey };
  const warnings: string[] = [];
  const isAgent = options.mode === "agent";
  const parse = (): ReturnType<typeof agentConfigFile.safeParse> =>
    (isAgent ? agentConfigFile : configFile).safeParse(withCanonicalValues(raw), {
      // Generating a parser for each section takes longer than parsing it once.
      jitless: true,
      reportInput: true,
    });
  let parsed = parse();
  const isOverride = (name: string): boolean =>
    [...sourceByKey.keys()].some((key) => key === name || key.startsWith(`${name}.`));
  const canIgnore = (name: string): boolean =>
    isAgent && !isOverride(name) && !looksSecurityRelated(name);
  const foreign = (parsed.success ? [] : unknownKeys(parsed.error.issues))
    .map((path) => ({ path, name: path.join(".") }))
    .filter(({ name }) => ignoredKeyNote(name) !== null || canIgnore(name));
  if (foreign.length > 0) {
    for (const { path, name } of foreign) {
      removeKey(raw, path);
      const instead = ignoredKeyNote(name);
      warnings.push(
        instead === null
          ? ignoredKeyWarning(path, written)
          : `${sourceByKey.get(name) ?? file}: ${name}: ${IGNORED_CORROSION_KEY}: ${instead}`,
      );
    }
    parsed = parse();
  }
  if (!parsed.success) {
    throw new PatinaError(
      "CONFIG_INVALID",
      describeIssues(parsed.error.issues, written).join("\n"),
    );
  }
  const { config: absolute, ...remarks } = withAbsolutePaths(
    withExplicitLimits(parsed.data, raw),
    dirname(file),
  );
  const formatRemark = ({ key, found, text }: PathRemark, before: string): string =>
    `${sourceByKey.get(key) ?? file}: ${key}: found ${JSON.stringify(found)}; ${before}${text}`;
  if (remarks.problems.length > 0) {
    const lines = remarks.problems.map((problem) => formatRemark(problem, "allowed: "));
    throw new PatinaError("CONFIG_INVALID", lines.join("\n"));
  }
  warnings.push(...remarks.warnings.map((warning) => formatRemark(warning, "")));
  warnings.push(...unitWarnings(written), ...foreignSyntaxWarnings(absolute, written));
  warnings.push(...retentionWarnings(absolute.replica.tombstone_retention_secs, written));
  if (absolute.uplink !== undefined && absolute.dns !== undefined) {
    warnings.push(
      `${sourceByKey.get("dns.addr") ?? file}: dns.addr: a restricted host knows only its own` +
        " machines, so its DNS server omits those of other hosts; run the server on a member instead",
    );
  }
  const isGlobalPathSet = valueAt(raw, ["global", "db", "path"]) !== undefined;
  const knownNode =
    absolute.replica.node || savedNodeName(absolute.db.path, stateFolderOf(absolute));
  const named = isolateIfExternalSource(
    withDefaultNodeName(
      isGlobalPathSet ? absolute : withDefaultGlobalPath(absolute),
      knownNode ?? options.node ?? defaultNodeName(),
    ),
  );
  const { config, memory } = isAgent ? { config: named } : fitToMemory(named, raw, options);
  if (!isAgent) rejectSharedFiles(config, file);
  for (const addr of unprotectedAddresses(config.api)) {
    const source = sourceByKey.get("api.addr") ?? file;
    warnings.push(
      `${source}: api.addr: OPEN TO ALL: any client that can reach ${addr} can read and write` +
        " the database; remove api.authz.required = false",
    );
  }
  const hash = createHash("sha256").update(JSON.stringify(config)).digest("hex");
  return {
    config,
    file,
    hash,
    inputHash,
    warnings,
    hasNewNodeName: knownNode === null,
    isSet: (key) => valueAt(raw, key.split(".")) !== undefined,
    memory,
  };
}

/** Applies the memory budget to the keys that `raw` does not set. A thread count of 0 is not set. */
function fitToMemory(
  config: PatinaConfig,
  raw: Record<string, unknown>,
  { memoryLimitBytes = memoryLimitOf("self") }: { readonly memoryLimitBytes?: number },
): ReturnType<typeof withMemoryBudget> {
  const isSet = (key: string): boolean => {
    const value = valueAt(raw, key.split("."));
    return value !== undefined && (key !== THREADS.join(".") || Number(value) !== 0);
  };
  return withMemoryBudget(config, { limitBytes: memoryLimitBytes, isSet });
}

/**
 * Returns the directory for stall reports and runtime files: `watchdog.state_folder`, or else
 * `state` next to the database. If another database already uses `state`, it is `state-<database
 * name>`.
 */
export function stateFolderOf(config: PatinaConfig): string {
  const { path } = config.db;
  const shared = resolve(dirname(path), "state");
  const own = `${shared}-${basename(path, extname(path))}`;
  const isTaken = existsSync(own) || isOfOtherDatabase(effectiveConfigFile(shared), path);
  return config.watchdog.state_folder ?? (isTaken ? own : shared);
}

/**
 * Returns true if the effective config file belongs to another existing database. Several replicas
 * may keep their databases in one directory.
 */
function isOfOtherDatabase(effectiveFile: string, path: string): boolean {
  try {
    const { config } = readEffectiveConfig(effectiveFile);
    return config.db.path !== path && existsSync(config.db.path);
  } catch (error) {
    // The file is missing, unreadable or damaged. Startup reports that if it matters.
    if (error instanceof Error) return false;
    throw error;
  }
}

/** Sets a nested key, and creates the tables that lead to it. */
export function setKey(
  target: Record<string, unknown>,
  keys: readonly string[],
  value: unknown,
): void {
  const [first, ...rest] = keys;
  if (first === undefined) return;
  if (rest.length === 0) {
    target[first] = value;
    return;
  }
  const inner = target[first];
  const next = isTable(inner) ? inner : {};
  target[first] = next;
  setKey(next, rest, value);
}

/** Returns the paths of all keys that the schema does not recognize. */
function unknownKeys(issues: readonly z.core.$ZodIssue[]): string[][] {
  return issues.flatMap((issue) =>
    issue.code === "unrecognized_keys"
      ? issue.keys.map((key) => [...issue.path.map(String), key])
      : [],
  );
}

/**
 * Isolates the local replica from any cluster if rows come from an external source
 * (`replica.engine`).
 */
function isolateIfExternalSource(config: PatinaConfig): PatinaConfig {
  if (config.replica.engine === "patina") return config;
  const gossip = gossipSection.parse({ addr: "127.0.0.1:0", plaintext: true, preset: "lan" });
  return { ...config, gossip, replica: { ...config.replica, publish_node: false } };
}

/**
 * Sets `replica.node` if it is empty. The config may then be Corrosion's, whose nodes cannot merge
 * this host's own row.
 */
function withDefaultNodeName(config: PatinaConfig, node: string): PatinaConfig {
  if (config.replica.node !== "") return config;
  const { plaintext, standalone } = config.gossip;
  const publish_node = config.replica.publish_node ?? (!plaintext && (standalone || "auto"));
  return { ...config, replica: { ...config.replica, node, publish_node } };
}

const IGNORED_CORROSION_KEY = "Corrosion key, ignored";
const THREADS = ["proxy", "threads"];
