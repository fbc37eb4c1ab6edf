/** Parses config overrides from `--set key=value` flags and environment variables. */
import { tryParseJson } from "#base/text/json.ts";
import { usageError } from "../errors.ts";
import type { ConfigOverride } from "#proxy/process/effective-config.ts";
import { canonicalKey } from "./corrosion-config.ts";

/**
 * One value that overrides the config file. Its `source`, such as `--api-addr` or
 * `PATINA__API__ADDR`, appears in error messages.
 */
export type Override = ConfigOverride;

/** Parses `--set` flags. Each value is parsed as JSON if possible, and is otherwise a string. */
export function overridesFromFlags(flags: readonly string[]): Override[] {
  return flags.map((flag) => {
    const equals = flag.indexOf("=");
    if (equals < 1) {
      // Do not echo the flag, because it may be a token.
      throw usageError("--set: expected key=value, as in log.level=debug");
    }
    const key = flag.slice(0, equals);
    return { key, value: jsonOrText(flag.slice(equals + 1)), source: `--set ${key}` };
  });
}

/**
 * Returns the overrides set by environment variables. `PATINA__GOSSIP__ADDR` sets `gossip.addr`.
 * Corrosion's form, `GOSSIP__ADDR` in upper or lower case, also works, with lower precedence.
 *
 * A variable without the prefix is used only if it matches a Corrosion key, so that unrelated
 * variables cannot prevent startup. The exceptions are variables in a security section
 * (`SECURITY_SECTIONS`). They are always used, so that a misspelled one causes an error.
 */
export function environmentOverrides(
  environment: Readonly<Record<string, string | undefined>>,
): Override[] {
  const given = Object.entries(environment).flatMap(([name, text]) =>
    text === undefined ? [] : [{ name, text }],
  );
  const corrosion = given.flatMap(({ name, text }) => {
    const key = canonicalKey(name.toLowerCase().replaceAll("__", "."));
    const isMeant = KEYS.has(key) || SECURITY_SECTIONS.some((section) => key.startsWith(section));
    const word = BOOLEAN_KEYS.has(key) ? BOOLEAN_WORDS.get(text.toLowerCase()) : undefined;
    return isMeant ? [{ key, value: word ?? valueOf(key, text), source: name }] : [];
  });
  const own = given.flatMap(({ name, text }) => {
    if (!name.startsWith(PREFIX)) return [];
    const key = name.slice(PREFIX.length).toLowerCase().replaceAll("__", ".");
    return [{ key, value: valueOf(canonicalKey(key), text), source: name }];
  });
  return [...corrosion, ...own];
}

/**
 * Parses a variable's value. The bearer token is always a string, even if it looks like a number.
 */
function valueOf(key: string, text: string): unknown {
  const value = jsonOrText(text);
  return key === "api.authz.bearer-token" && typeof value !== "string" ? text : value;
}

/**
 * Parses `text` as JSON if it is valid JSON other than `null`. Otherwise returns it as a string.
 */
export function jsonOrText(text: string): unknown {
  if (!/^(?:true|false|-?\d+(?:\.\d+)?|\[.*\]|\{.*\}|".*")$/s.test(text)) return text;
  // A value such as `[::]:8787` starts like an array but is a string.
  return tryParseJson(text) ?? text;
}

const PREFIX = "PATINA__";

/** Corrosion's config keys that Patina supports, by section. */
const KEYS_OF_CORROSION: Readonly<Record<string, string>> = {
  db: "path schema_paths subscriptions_path",
  api: "addr endpoint_name authz.bearer-token",
  admin: "path",
  gossip: "addr external_addr bootstrap member_id plaintext max_mtu idle_timeout_secs broadcast",
  "gossip.tls": "cert_file key_file ca_file insecure client.cert_file client.key_file",
  "gossip.compression": "enabled level dict_dir dict_file",
  perf: "min_sync_backoff max_sync_backoff",
  telemetry: "prometheus.addr",
  "consul.client": "address tls.ca_file tls.cert_file tls.key_file",
};

/** The keys of `KEYS_OF_CORROSION` as full dotted names. */
const KEYS: ReadonlySet<string> = new Set(
  Object.entries(KEYS_OF_CORROSION).flatMap(([section, names]) =>
    names.split(" ").map((name) => `${section}.${name}`),
  ),
);
/** Boolean keys. `BOOLEAN_WORDS` lists the values that Corrosion accepts for them. */
const BOOLEAN_KEYS = new Set([
  "gossip.plaintext",
  "gossip.tls.insecure",
  "gossip.compression.enabled",
]);
const BOOLEAN_WORDS: ReadonlyMap<string, boolean> = new Map([
  ...["1", "true", "on", "yes"].map((word) => [word, true] as const),
  ...["0", "false", "off", "no"].map((word) => [word, false] as const),
]);
const SECURITY_SECTIONS = ["api.authz.", "gossip.tls."];
