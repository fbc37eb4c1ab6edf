/** Validates the body of `POST /v1/tokens`, and the stored tokens. */
import { z } from "zod";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { readDuration, DAY_MS } from "#base/text/duration.ts";
import { failure, success, type Result } from "#base/result.ts";
import { readNetwork } from "#base/net/network-set.ts";
import { name as nodeName } from "#replica/config-fields.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { HOSTNAME_OR_PORT_FORM, readHostnameOrPort } from "../objects/documents/hostname.ts";
import { parse } from "../objects/documents/validation.ts";
import type { TokenInfo } from "../../token-info.ts";
import type { TokenRecord } from "./cluster/token-rows.ts";

export type StoredToken = TokenInfo & { readonly sha256: string };

/** Validates a request for a new token. The error lists every invalid field. `creator` is the request's token. */
export function readTokenRequest(
  body: unknown,
  nowMs: number,
  creator: TokenInfo | null = null,
): Result<TokenInfo, readonly string[]> {
  const parsed = parse(REQUEST, body);
  if (!parsed.ok) return parsed;
  const { expires_in: lifetimeMs, cluster = creator?.cluster, ...fields } = parsed.value;
  if (creator?.cluster === true && cluster !== true)
    return failure(["cluster: a cluster token can create only cluster tokens"]);
  const common = {
    created_at: nowMs,
    expires_at: lifetimeMs === null ? null : nowMs + lifetimeMs,
    ...(cluster === true && { cluster }),
    ...(creator !== null && { created_by: creator.name }),
  };
  if (fields.scope !== "app") return success({ ...fields, ...common });
  const { hosts, ...grant } = fields;
  const { machine_prefix = `${grant.app}-`, loopback_ports = [], networks } = grant;
  const token = { ...grant, machine_prefix, loopback_ports, ...common };
  if (cluster !== true)
    return hosts === undefined ? success(token) : failure(["hosts: only for a cluster token"]);
  if (networks.length === 0 || hosts?.length) return success({ ...token, hosts: hosts ?? [] });
  return failure([
    "hosts: an address can mean something else on each host, so name the hosts on which the networks apply (--host)",
  ]);
}

/** Returns the token in a verified record, or null if it has a field that this version does not know. */
export function readClusterToken({ id, token }: TokenRecord): StoredToken | null {
  if (!isObject(token)) return null;
  return CLUSTER_TOKEN.safeParse({ ...token, sha256: id }).data ?? null;
}

/**
 * Validates the content of the token file and of the file with the newer fields, and combines them. An
 * unknown field is an error, because it may be a restriction that a later version added.
 */
export function readTokenFiles(
  content: unknown,
  fieldsContent: unknown,
): Result<readonly StoredToken[], readonly string[]> {
  const tokens = readTokenFile(content);
  if (!tokens.ok) return tokens;
  const fields = parse(FIELDS_FILE, fieldsContent);
  if (!fields.ok) return fields;
  return success(tokens.value.map((token) => ({ ...token, ...fields.value[token.sha256] })));
}

/** Validates the content of the file with the tokens that have the scope `metrics`. */
export function readMetricsFile(
  content: unknown,
): Result<readonly StoredToken[], readonly string[]> {
  return parse(METRICS_FILE, content);
}

function readTokenFile(content: unknown): Result<readonly StoredToken[], readonly string[]> {
  if (Array.isArray(content)) return parse(TOKENS, content);
  const version = isObject(content) ? content["version"] : undefined;
  if (typeof version === "number" && version > FILE_VERSION)
    return failure([`it has format ${version}, which needs a newer version of Patina`]);
  const parsed = parse(FILE, content);
  return parsed.ok ? success(parsed.value.tokens) : parsed;
}

/** Returns the content of the token file. */
export function toTokenFile(tokens: readonly StoredToken[]): unknown {
  const stored = tokens.map((token) => selectFields(token, { isNewer: false }));
  return { version: FILE_VERSION, tokens: stored };
}

/** Returns the content of the file that has the tokens' `newerFields`, by the hash of their secret. */
export function toFieldsFile(tokens: readonly StoredToken[]): object {
  return Object.fromEntries(
    tokens
      .map((token) => [token.sha256, selectFields(token, { isNewer: true })] as const)
      .filter(([, fields]) => Object.keys(fields).length > 0),
  );
}

function selectFields(token: StoredToken, { isNewer }: { readonly isNewer: boolean }): object {
  return Object.fromEntries(
    Object.entries(token).filter(
      ([name, value]) => value !== undefined && Object.hasOwn(newerFields, name) === isNewer,
    ),
  );
}

/** Like `readDuration`, but also accepts whole days. */
function readLifetime(text: string): number | null {
  const ms = /^\d+d$/.test(text) ? Number.parseInt(text, 10) * DAY_MS : readDuration(text);
  return ms !== null && ms > 0 && ms <= 3_650 * DAY_MS ? ms : null;
}

function isPortRange(text: string): boolean {
  const [, first, last = first] = /^([1-9]\d*)(?:-(\d+))?$/.exec(text) ?? [];
  return Number(first) <= Number(last) && Number(last) <= 65_535;
}

/** Returns a schema for a string that `read` converts, or rejects by returning null. */
function readBy<Value>(read: (text: string) => Value | null, allowed: string) {
  return z
    .string()
    .refine((text) => read(text) !== null, allowed)
    .transform((text) => read(text) as Value);
}

const id = z.string().regex(OBJECT_ID, "1 to 128 letters, digits, . _ : -");
const listOf = (item: z.ZodType<string>) => z.array(item).max(100, "at most 100").default([]);
const unlimited = { name: id, scope: z.enum(["admin", "read", "metrics"]) };
const ofApp = {
  name: id,
  scope: z.literal("app"),
  app: id,
  hostnames: listOf(readBy(readHostnameOrPort, HOSTNAME_OR_PORT_FORM)),
  networks: listOf(readBy(readNetwork, "an IP address or a network, such as 10.1.0.0/16")),
  loopback_ports: z
    .array(z.string().refine(isPortRange, 'a port or a range, such as "3000-3009"'))
    .max(100, "at most 100")
    .optional(),
};
/** Fields that are stored in a separate file, because version 0.8 would reject all tokens if one had them. */
const newerFields = {
  custom_domains: z.boolean().optional(),
  settings_bytes_max: z.int().min(0).optional(),
};
const lifetime = {
  expires_in: readBy(readLifetime, 'a duration of up to 3650d, such as "12h" or "90d"')
    .nullable()
    .default(null),
};
const QUOTA_FORM = "a whole number from 0 to 1000000000, or null for no limit";
/** The API's JSON parser returns integers as `bigint`. */
const quota = (least: number, byDefault: number) =>
  z
    .preprocess(
      (value) => (typeof value === "bigint" ? Number(value) : value),
      z
        .int()
        .min(least, QUOTA_FORM.replace("0", String(least)))
        .max(1e9, QUOTA_FORM)
        .nullable(),
    )
    .default(byDefault)
    .transform((value) => value ?? undefined);
/**
 * The defaults are far above what one app needs, and stop a runaway script. A request with a sticky session
 * can cost 0.6 µs for each of the app's machines, on a thread that all apps share.
 */
const quotas = {
  machines_max: quota(0, 1_000),
  hostnames_max: quota(0, 10_000),
  writes_per_minute: quota(1, 12_000),
  // A proxy thread compiles the most expensive settings of this size in about 20 ms.
  settings_bytes_max: quota(0, 16_384),
};
const reach = {
  cluster: z
    .boolean()
    .optional()
    .describe("Whether every member accepts the token. The default is true for a cluster token."),
};
const hosts = z
  .array(nodeName)
  .max(100, "at most 100")
  .describe("The hosts on which a cluster token may publish services in its networks.");
export const REQUEST = z.discriminatedUnion(
  "scope",
  [
    z.strictObject(
      { ...unlimited, ...reach, ...lifetime },
      "only name, scope, cluster and expires_in for this scope",
    ),
    z.strictObject(
      {
        ...ofApp,
        ...newerFields,
        ...lifetime,
        ...quotas,
        ...reach,
        hosts: hosts.optional(),
        machine_prefix: z.union([id, z.literal("")]).optional(),
      },
      "only name, scope, cluster, app, hostnames, custom_domains, networks, hosts, machine_prefix, machines_max," +
        " hostnames_max, loopback_ports, writes_per_minute, settings_bytes_max and expires_in",
    ),
  ],
  'an object whose scope is "admin", "read", "metrics" or "app"',
);
const stored = { created_at: z.number(), expires_at: z.number().nullable(), sha256: z.string() };
const storedQuotas = {
  machines_max: z.int().min(0).optional(),
  hostnames_max: z.int().min(0).optional(),
  writes_per_minute: z.int().min(1).optional(),
};
export const TOKENS = z.array(
  z.discriminatedUnion("scope", [
    z.strictObject({ ...unlimited, ...stored }),
    z.strictObject({
      ...ofApp,
      ...newerFields,
      ...stored,
      ...storedQuotas,
      machine_prefix: z.string(),
    }),
  ]),
);
const [ofAnyScope, ofAppScope] = TOKENS.element.options;
const ofCluster = { cluster: z.literal(true), created_by: z.string().optional() };
const CLUSTER_TOKEN = z.discriminatedUnion("scope", [
  ofAnyScope.extend(ofCluster),
  ofAppScope.extend({ ...ofCluster, hosts }),
]);
const FILE_VERSION = 2;
const FILE = z.strictObject({ version: z.literal(FILE_VERSION), tokens: TOKENS });
const METRICS_FILE = z.array(z.strictObject({ name: id, scope: z.literal("metrics"), ...stored }));
const FIELDS_FILE = z.record(z.string(), z.strictObject(newerFields));
