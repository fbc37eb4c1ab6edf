/**
 * Warns about the parts of a command line that have no effect: repeated flags and keys, and flags that a
 * command or one of its modes does not use. They are not errors, because scripts pass the same flags to
 * every command. Commander itself rejects unknown flags and surplus arguments.
 */
import type { Command, Option } from "commander";
import { canonicalKey } from "../../config/corrosion-config.ts";
import { remark } from "../../terminal/output.ts";

/** The values of each flag on the command line, in order. */
type GivenFlags = Map<Option, string[]>;

/** Call it after all commands have been added. */
export function warnAboutIgnoredArguments(patina: Command): void {
  const given: GivenFlags = new Map();
  recordFlags(patina, given);
  patina.hook("preAction", (_root, command) => {
    const warnings = [...repeatedFlags(command, given), ...unusedFlags(command, given)];
    if (warnings.length > 0) remark(warnings.map((line) => `patina: warning: ${line}`));
  });
}

/** Returns the global flags that a command such as `apps set` uses, or undefined if it is not listed. */
export function globalFlagsOf(path: string): readonly string[] | undefined {
  return GLOBAL_FLAGS.find(([, commands]) => isWithin(path, commands))?.[0];
}

/** Returns the names of a command and its parents, such as `apps set`. */
export function pathOf(command: Command): string {
  return command.parent === null ? "" : `${pathOf(command.parent)} ${command.name()}`.trim();
}

function recordFlags(command: Command, given: GivenFlags): void {
  for (const option of command.options) {
    command.on(`option:${option.name()}`, (value = "") => {
      given.set(option, [...(given.get(option) ?? []), String(value)]);
    });
  }
  for (const inner of command.commands) recordFlags(inner, given);
}

function repeatedFlags(command: Command, given: GivenFlags): string[] {
  const options = command.optsWithGlobals();
  return [...given].flatMap(([option, values]) => {
    const distinct = [...new Set(values)];
    if (option.long === "--set") return repeatedKeys(distinct);
    // A flag that collects its values has an array.
    if (distinct.length === 1 || Array.isArray(options[option.attributeName()])) return [];
    const last = option.long === "--token" ? "" : `, ${JSON.stringify(values.at(-1))},`;
    return `${option.long} accepts one value, so only the last one${last} is used`;
  });
}

/** The warnings omit the values, which can be secret. */
function repeatedKeys(assignments: readonly string[]): string[] {
  const keys = assignments.map((one) => canonicalKey(one.split("=", 1)[0] ?? ""));
  const replaced = keys.filter((key, at) =>
    keys.slice(at + 1).some((later) => `${key}.`.startsWith(`${later}.`)),
  );
  return [...new Set(replaced)].map((key) => `--set ${key} is replaced by a later value`);
}

function unusedFlags(command: Command, given: GivenFlags): string[] {
  const path = pathOf(command);
  const flags = new Set([...given.keys()].map(({ long = "" }) => long));
  const line = { has: (flag: string) => flags.has(flag), args: command.args };
  const unusedGlobals = EVERYTHING.filter((flag) => globalFlagsOf(path)?.includes(flag) === false);
  const modes = MODES.filter(
    (mode) => isWithin(path, mode.commands) && (mode.when?.(line) ?? true),
  );
  return [{ flags: unusedGlobals, condition: undefined }, ...modes].flatMap((mode) =>
    mode.flags
      .filter(line.has)
      .map((flag) => `${flag} has no effect on patina ${path} ${mode.condition ?? ""}`.trim()),
  );
}

/** `commands` lists commands or their groups, separated by commas. */
function isWithin(path: string, commands: string): boolean {
  return commands.split(", ").some((one) => `${path} `.startsWith(`${one} `));
}

const CONFIG = ["--config", "--global"];
const API = ["--api-addr", "--api-ca"];
const DATABASE = "--db-path";
const ADMIN = "--admin-path";
const EVERYTHING = [...CONFIG, ...API, DATABASE, ADMIN];

/** Commands that read the config only to find the API or the admin socket. */
const API_CLIENTS =
  "deploy, apply, publish, apps, machines, hostnames, rollout, blocklist, grants, tokens, cache, usage," +
  " history, requests, query, exec, rebuild republish";
const ADMIN_CLIENTS =
  "routes, explain, log, subs, cluster, actor version, sync, plumtree, reload-dicts";

/** The global flags that commands use. The first entry that lists a command or its group applies. */
const GLOBAL_FLAGS: readonly (readonly [flags: readonly string[], commands: string])[] = [
  [[], "tls ca, tls server, tls client, tls rotate begin, tls rotate end, certs key"],
  [[], "proxy, demo, respond, hash-password, check-ingresses, debug, completion, config-schema"],
  [["--config"], "init, join, join-kubernetes, join-token, hosts list, stalls, tls renew"],
  [CONFIG, "checkpoints, tls rotate trust"],
  [[...CONFIG, "--api-addr", DATABASE, ADMIN], "run, agent, check, upgrade, reload"],
  [[...CONFIG, "--api-ca"], "regions"],
  [[...CONFIG, ...API], `${API_CLIENTS}, certs, hosts, relay, consul`],
  [[...CONFIG, ...API, ADMIN], "status"],
  [[...CONFIG, DATABASE], "backup, db, actor init, schema plan, collect draw"],
  [[...CONFIG, DATABASE, ADMIN], "restore, schema apply, collect run"],
  [[...CONFIG, ADMIN], `${ADMIN_CLIENTS}, quarantine, collect, tls rotate`],
  [EVERYTHING, "rebuild"],
];

/** Flags that a command accepts, but ignores always or in one mode. */
interface Mode {
  readonly commands: string;
  readonly flags: readonly string[];
  /** Describes `when` for the warning. */
  readonly condition?: string;
  readonly when?: (line: { has(flag: string): boolean; readonly args: string[] }) => boolean;
}

const withFlags = (...flags: string[]): Pick<Mode, "condition" | "when"> => ({
  condition: `with ${flags.join(" and ")}`,
  when: (line) => flags.every((flag) => line.has(flag)),
});
const without = (flag: string): Pick<Mode, "condition" | "when"> => ({
  condition: `without ${flag}`,
  when: (line) => !line.has(flag),
});

const MODES: readonly Mode[] = [
  { commands: ADMIN_CLIENTS, flags: CONFIG, ...withFlags(ADMIN) },
  { commands: "proxy", flags: ["--https-listen", "--local-ca"], ...without("--https") },
  { commands: "query", flags: ["--columns", "--timer"], ...withFlags("--json") },
  { commands: "tls", flags: ["--ca"], ...withFlags("--ca-cert", "--ca-key") },
  { commands: "hosts remove", flags: API, ...without("--objects") },
  { commands: "subs info", flags: ["--id"], ...withFlags("--hash") },
  { commands: "certs key", flags: ["--json", "--token"] },
  { commands: "sync process-buffered-changes", flags: ["--chunk-size"] },
  { commands: "rebuild finish, rebuild republish", flags: ["--from"] },
  { commands: "rebuild", flags: ["--per-second"], ...without("--from") },
  {
    commands: "requests",
    flags: ["--app", "--kind", "--status", "--limit"],
    condition: "with a request ID",
    when: ({ args }) => args.length > 0,
  },
];
