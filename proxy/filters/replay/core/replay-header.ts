/**
 * Parses and writes `fly-replay` values such as `region="fra,any";app=shop;state=written`. See
 * docs/guides/replay.md.
 */
import { readDuration } from "#base/text/duration.ts";
import { flag } from "#model/settings/setting-values.ts";

/** The destination of a replay. An empty field imposes no restriction. */
export interface ReplayTarget {
  readonly app: string;
  /** A comma-separated list of regions. */
  readonly region: string;
  readonly machine: string;
  readonly preferredMachine: string;
  readonly avoidedMachine: string;
}

export const ANYWHERE: ReplayTarget = {
  app: "",
  region: "",
  machine: "",
  preferredMachine: "",
  avoidedMachine: "",
};

export interface ReplayOrder {
  readonly target: ReplayTarget;
  /** The `state` field verbatim, including any quotes. */
  readonly state: string;
  /** Timeout for finding a machine and connecting to it. */
  readonly timeoutMs: number;
  readonly fallback: "" | "force_self" | "prefer_self";
}

/**
 * Parses a `fly-replay` value. Returns null if it is malformed or has no routing field. Unknown
 * fields are ignored.
 */
export function readReplayHeader(value: string, sourceMachine: string): ReplayOrder | null {
  const fields = value.length > LENGTH_MAX ? null : readFields(value);
  if (fields === null || !NAMING_FIELDS.some((name) => fields.has(name))) return null;
  const text = (name: string): string => fields.get(name)?.replaceAll('"', "") ?? "";
  const isElsewhere = flag.read(text("elsewhere") || false);
  const timeoutMs = fields.has("timeout") ? readDuration(text("timeout")) : Infinity;
  const fallback = FALLBACKS.find((one) => one === text("fallback").toLowerCase());
  // App IDs with a slash are reserved for the edge, for example for gateways.
  if (
    isElsewhere === undefined ||
    timeoutMs === null ||
    fallback === undefined ||
    text("app").includes("/")
  )
    return null;
  const target = {
    app: text("app"),
    region: text("region"),
    machine: text("instance"),
    preferredMachine: text("prefer_instance"),
    avoidedMachine: isElsewhere ? sourceMachine : "",
  };
  return { target, state: fields.get("state") ?? "", timeoutMs, fallback };
}

/**
 * Formats fields as `a=1;b=2`, omitting empty ones. Values are percent-encoded, because IDs from
 * the database can contain any character.
 */
export function writeFields(fields: Readonly<Record<string, string | number>>): string {
  const present = Object.entries(fields).filter(([, value]) => value !== "");
  return present
    .map(([name, value]) => `${name}=${encodeURIComponent(String(value).toWellFormed())}`)
    .join(";");
}

/** Parses a target that another edge wrote with `writeFields`. */
export function readTarget(value: string): ReplayTarget {
  const fields = new URLSearchParams(value.replaceAll(";", "&"));
  const target = { ...ANYWHERE };
  for (const name of Object.keys(target) as (keyof ReplayTarget)[])
    target[name] = fields.get(name) ?? "";
  return target;
}

function readFields(value: string): Map<string, string> | null {
  if (value.split('"').length % 2 === 0) return null;
  const fields = new Map<string, string>();
  for (const [field] of value.matchAll(/(?:"[^"]*"|[^;"])+/g)) {
    const at = field.indexOf("=");
    if (at < 0 && field.trim() !== "") return null;
    const text = field.slice(at + 1).trim();
    if (text !== "") fields.set(field.slice(0, at).trim().toLowerCase(), text);
  }
  return fields;
}

/**
 * Maximum length of the header. Its state is copied into the next request's head, which most
 * servers limit to 8 KiB.
 */
const LENGTH_MAX = 2_048;
const NAMING_FIELDS = ["region", "instance", "prefer_instance", "app", "elsewhere", "state"];
const FALLBACKS = ["", "force_self", "prefer_self"] as const;
