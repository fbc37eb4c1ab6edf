/**
 * Reads users and their hashes, as `USER:HASH` from htpasswd or `USER HASH` from a Caddyfile. Errors never
 * quote a line, because it may contain a plain password.
 */
import { SECRET } from "#base/text/secrets.ts";
import type { ValueProblem, ValueReader } from "./setting-values.ts";

/** The lowest cost that bcrypt defines. */
export const COST_MIN = 4;
/** Caddy's default cost, at which one check takes about a second. Each step doubles the time. */
export const COST_MAX = 14;

/** Reads an array of lines or the text of a file into `USER:HASH` lines. */
export const passwordLines: ValueReader<readonly string[]> = {
  jsonSchema: { anyOf: [{ type: "array", items: { type: "string" } }, { type: "string" }] },
  allowed: 'at most 5000 lines of the form USER:HASH, as "patina hash-password" prints them',
  read(written) {
    const parsed = parse(written);
    return Array.isArray(parsed) ? parsed : undefined;
  },
  locate(written) {
    const parsed = parse(written);
    return Array.isArray(parsed) ? undefined : parsed;
  },
  redact: (lines) => lines.map((line) => `${splitPasswordLine(line)[0]}:${SECRET}`),
};

/** Splits a line that `passwordLines` has returned. */
export function splitPasswordLine(line: string): [name: string, hash: string] {
  const colonAt = line.indexOf(":");
  return [line.slice(0, colonAt), line.slice(colonAt + 1)];
}

/** Returns the cost of a bcrypt hash, or 0 for another kind. */
export function costOf(hash: string): number {
  return BCRYPT.test(hash) ? Number(hash.slice(4, 6)) : 0;
}

export function isSupportedHash(hash: string): boolean {
  const cost = costOf(hash);
  return (cost >= COST_MIN && cost <= COST_MAX) || OLDER_HASHES.some((one) => one.test(hash));
}

/** A name has 1 to 128 characters without colons or control characters, and does not begin a comment. */
export function isUserName(name: string): boolean {
  return /^(?!#)[^:\p{Cc}\p{Cs}]{1,128}$/u.test(name) && name === name.trim();
}

function parse(written: unknown): string[] | ValueProblem {
  const items: unknown = typeof written === "string" ? written.split("\n") : written;
  if (!Array.isArray(items)) return problem([], passwordLines.allowed);
  const hashByName = new Map<string, string>();
  for (const [at, item] of items.entries()) {
    if (typeof item !== "string") return problem([at], LINE);
    const line = item.trim();
    if (line === "" || line.startsWith("#")) continue;
    const separatorAt = Math.max(...[":", " ", "\t"].map((one) => line.lastIndexOf(one)), 0);
    const name = line.slice(0, separatorAt).trimEnd();
    const hash = withoutBase64(line.slice(separatorAt + 1));
    if (!isUserName(name)) return problem([at], LINE);
    if (!isSupportedHash(hash))
      return problem(
        [at],
        BCRYPT.test(hash) ? `a bcrypt cost from ${COST_MIN} to ${COST_MAX}` : LINE,
      );
    if (hashByName.has(name)) return problem([at], "only one line for each user");
    if (hashByName.set(name, hash).size > USERS_MAX) return problem([], passwordLines.allowed);
  }
  return [...hashByName].map(([name, hash]) => `${name}:${hash}`);
}

/** Older Caddyfiles have the 60 characters of a bcrypt hash in base64, where `$2` becomes `JDJ`. */
function withoutBase64(hash: string): string {
  return /^JDJ[A-Za-z0-9+/]{77}$/.test(hash) ? atob(hash) : hash;
}

function problem(path: readonly number[], allowed: string): ValueProblem {
  return { path, found: SECRET, allowed };
}

const LINE =
  'one USER:HASH per line or item of a JSON list, with a bcrypt hash, as "patina hash-password" or "htpasswd -nB" prints it';
const BCRYPT = /^\$2[aby]\$\d\d\$[./A-Za-z0-9]{53}$/;
/** The other formats of htpasswd. Fewer than 100,000 rounds take no longer than `COST_MAX`. */
const OLDER_HASHES = [
  /^\$(?:apr1|1)\$[\w./+=-]{0,8}\$[./A-Za-z0-9]{22}$/,
  /^\$5\$(?:rounds=[1-9]\d{3,4}\$)?[\w./+-]{0,16}\$[./A-Za-z0-9]{43}$/,
  /^\$6\$(?:rounds=[1-9]\d{3,4}\$)?[\w./+-]{0,16}\$[./A-Za-z0-9]{86}$/,
  /^\{SHA\}[A-Za-z0-9+/]{27}=$/,
  /^\{SSHA\}[A-Za-z0-9+/]{27,86}={0,2}$/,
];
const USERS_MAX = 5_000;
