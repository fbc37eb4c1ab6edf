/**
 * Lets Patina use a Corrosion config file unchanged. Keys that have another name or format in
 * Patina are translated. Keys that do not apply to Patina are ignored, each with a warning that
 * describes what Patina does instead.
 *
 * An unknown key that looks security-related is never ignored, because the operator would rely on a
 * protection that is not active.
 */

type RawTable = Record<string, unknown>;

/**
 * Renames Corrosion's aliases to Patina's key names, in place. Returns an error line for each key
 * that is set under both names.
 */
export function translateNames(raw: RawTable): string[] {
  return ALIASES.flatMap(([theirs, ours]) => rename(raw, theirs, ours));
}

/** Converts Corrosion's value formats to Patina's, in place. */
export function translateForms(raw: RawTable): void {
  const gossip = tableIn(raw, "gossip");
  if (gossip === null) return;
  translateBroadcast(gossip);
  const compression = tableIn(gossip, "compression");
  if (compression !== null) resolveDictionaryPath(compression);
}

/** Returns Patina's name for a dotted Corrosion key. */
export function canonicalKey(key: string): string {
  return ALIASES.reduce(
    (name, [theirs, ours]) =>
      name === theirs || name.startsWith(`${theirs}.`) ? ours + name.slice(theirs.length) : name,
    key,
  );
}

/** Returns true if the name of an unknown key suggests that it is a security setting. */
export function looksSecurityRelated(key: string): boolean {
  return PROTECTION.test(key);
}

/**
 * Converts `broadcast = "gossip" | "plumtree"` and `[gossip.broadcast.plumtree]` to Patina's
 * `[gossip.broadcast]` section.
 */
function translateBroadcast(gossip: RawTable): void {
  const broadcast = gossip["broadcast"];
  if (typeof broadcast === "string") {
    gossip["broadcast"] = { method: broadcast };
    return;
  }
  const table = tableIn(gossip, "broadcast");
  const plumtree = table === null ? null : tableIn(table, "plumtree");
  if (table === null || plumtree === null) return;
  delete table["plumtree"];
  gossip["broadcast"] = { method: "plumtree", ...table, ...plumtree };
}

/** Resolves a `dict_file` that has no directory part against `dict_dir`. */
function resolveDictionaryPath(compression: RawTable): void {
  const { dict_dir: folder, dict_file: file } = compression;
  if (typeof folder !== "string" || typeof file !== "string" || file.includes("/")) return;
  compression["dict_file"] = `${folder}/${file}`;
}

/**
 * Describes what Patina does instead of honouring an ignored Corrosion key. Returns null for any
 * other key.
 */
export function ignoredKeyNote(key: string): string | null {
  const known = IGNORED_KEYS.find(([pattern]) => pattern.test(key));
  return known?.[1] ?? null;
}

/** Deletes the key at `path` from a TOML table. */
export function removeKey(raw: RawTable, path: readonly string[]): void {
  const [first, ...rest] = path;
  if (first === undefined) return;
  if (rest.length === 0) {
    delete raw[first];
    return;
  }
  const inner = tableIn(raw, first);
  if (inner !== null) removeKey(inner, rest);
}

function tableIn(raw: RawTable, name: string): RawTable | null {
  const value = raw[name];
  const isTable = typeof value === "object" && value !== null && !Array.isArray(value);
  return isTable ? (value as RawTable) : null;
}

/** Renames one key. Both names must be in the same TOML table. */
function rename(raw: RawTable, theirs: string, ours: string): string[] {
  const folders = theirs.split(".");
  const [from = "", to = ""] = [folders.pop(), ours.split(".").at(-1)];
  const table = folders.reduce<RawTable | null>(
    (inner, name) => (inner === null ? null : tableIn(inner, name)),
    raw,
  );
  if (table === null || table[from] === undefined) return [];
  if (table[to] !== undefined)
    return [`${theirs}: is an alias of ${ours}, which is also set; remove one of them`];
  table[to] = table[from];
  delete table[from];
  return [];
}

/**
 * Pairs of a Corrosion alias and Patina's key name. A table must be listed before the keys inside
 * it.
 */
const ALIASES: readonly (readonly [string, string])[] = [
  ["api.bind_addr", "api.addr"],
  ["api.authorization", "api.authz"],
  ["api.authz.bearer", "api.authz.bearer-token"],
  ["admin.uds_path", "admin.path"],
  ["gossip.bind_addr", "gossip.addr"],
  ["telemetry.prometheus.bind_addr", "telemetry.prometheus.addr"],
  ["consul.client.addr", "consul.client.address"],
];

const PROTECTION = /auth|tls|token|secret|passw|cert|crypt|verify|allow|deny|readonly/i;

/**
 * Corrosion keys that Patina ignores, each with what Patina does instead. The patterns apply only
 * to keys that Patina's schema does not recognize.
 */
const IGNORED_KEYS: readonly (readonly [RegExp, string])[] = [
  [/^db\.cache_size_kib$/, "the SQLite page cache is fixed at 64 MiB"],
  [/^api\.pg$/, "Patina has no PostgreSQL listener"],
  [/^gossip\.client_addr(?:_v[46])?$/, "replicas connect from the address they listen on"],
  [/^gossip\.allow_mixed_ip$/, "bootstrap addresses must have this replica's IP version"],
  [/^gossip\.disable_gso$/, "Patina sends packets individually, without GSO"],
  [
    /^gossip\.broadcast\.(?:eager_ratios|ring_locked_radius)$/,
    "eager peers are chosen by the order of actor IDs",
  ],
  [/^perf\.\w+$/, "queues and batches are sized automatically"],
  [/^telemetry\.open-telemetry$/, "traces of proxied requests are configured in [tracing]"],
  [/^log\.(?:format|colors)$/, "logs are always written as JSON lines"],
  [/^reaper$/, "Patina collects tombstones after replica.tombstone_retention_secs"],
];
