/**
 * Parsers for the values of app settings. Each accepts a value as written in JSON, in TOML or on a
 * command line, and returns its canonical form. Parsing the canonical form again gives the same
 * value. No parser throws.
 */
import { readDuration } from "#base/text/duration.ts";
import { tryParseJson } from "#base/text/json.ts";

export interface ValueReader<Value> {
  /** Describes the accepted values. Error messages print it after "allowed:". */
  readonly allowed: string;
  /** JSON Schema of the usual spellings, for the OpenAPI document. */
  readonly jsonSchema: object;
  /** Returns the canonical value, or undefined if the input is invalid. */
  readonly read: (written: unknown) => Value | undefined;
  /** Names a flag that must be true for this setting to be valid. */
  readonly requires?: string;
  /** The value is an object whose keys are merged with the default's, and can be patched one by one. */
  readonly isMap?: boolean;
  /** Returns a valid value without its secrets, for display. */
  redact?(value: Value): unknown;
  /** Finds the invalid part of a structured value that `read` has rejected. */
  readonly locate?: (written: unknown) => ValueProblem | undefined;
}

export interface ValueProblem {
  /** The keys and indexes that lead to the invalid part. */
  readonly path: readonly (string | number)[];
  readonly found: unknown;
  readonly allowed: string;
}

export const flag: ValueReader<boolean> = {
  jsonSchema: { type: "boolean" },
  allowed: "true or false",
  read: (written) => {
    const word = wordOf(written);
    if (["true", "on", "yes", "1"].includes(word)) return true;
    return ["false", "off", "no", "0"].includes(word) ? false : undefined;
  },
};

/** Parses a duration into milliseconds. A number without a unit is in milliseconds. */
export function duration(minMs: number): ValueReader<number> {
  return {
    jsonSchema: { type: ["integer", "string"] },
    allowed: `milliseconds from ${minMs}, or a time such as "90s" or "1h"; at most a day`,
    read: (written) => {
      const word = wordOf(written);
      return within(/^\d+$/.test(word) ? Number(word) : readDuration(word), minMs, 86_400_000);
    },
  };
}

/** Parses a size in bytes. `10m` is 10 MiB, as in nginx, and `10MB` is ten million bytes. */
export function bytes(max: number): ValueReader<number> {
  return {
    jsonSchema: { type: ["integer", "string"] },
    allowed: `bytes, or a size such as "64KiB" or "10MB"; at most ${max}`,
    read: (written) => {
      const [, count, prefix = "", unit] =
        /^(\d+(?:\.\d+)?)(?:([kmgt])(i|ib|b)?|b)?$/.exec(wordOf(written)) ?? [];
      const factor = (unit === "b" ? 1_000 : 1_024) ** ["", "k", "m", "g", "t"].indexOf(prefix);
      return within(Math.ceil(Number(count) * factor), 0, max);
    },
  };
}

export const wholeNumber: ValueReader<number> = {
  jsonSchema: { type: "integer" },
  allowed: "a whole number from 0 to 999999",
  read: (written) => (/^\d{1,6}$/.test(wordOf(written)) ? Number(wordOf(written)) : undefined),
};

export const share: ValueReader<number> = {
  jsonSchema: { type: ["number", "string"] },
  allowed: 'a share from 0 to 1, or a percentage such as "10%"',
  read: (written) => {
    const [, count, percent] = /^(\d*\.?\d+(?:e-\d+)?)(%?)$/.exec(wordOf(written)) ?? [];
    return within(Number(count) / (percent === "%" ? 100 : 1), 0, 1);
  },
};

export function oneOf<const Word extends string>(...words: Word[]): ValueReader<Word> {
  return {
    jsonSchema: { type: "string", enum: words },
    allowed: words.map((word) => `"${word}"`).join(" or "),
    read: (written) => words.find((word) => word === wordOf(written)),
  };
}

/** Parses an HTTP token, preserving its case. An empty string turns a default off. */
export const token: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: 'a name of at most 64 characters without spaces or separators, or "" for none',
  read: (written) => {
    const name = typeof written === "string" ? written.trim() : undefined;
    return name === "" || TOKEN.test(name ?? "") ? name : undefined;
  },
};

/** Parses an array or a comma-separated string. */
export function list(
  what: string,
  normalise: (name: string) => string,
): ValueReader<readonly string[]> {
  return {
    jsonSchema: { type: "array", items: { type: "string" } },
    allowed: `a list of at most ${LIST_MAX} ${what}`,
    read: (written) => {
      const items: unknown =
        typeof written === "string" ? written.split(/[,\s]+/).filter(Boolean) : written;
      if (!Array.isArray(items) || items.length > LIST_MAX) return undefined;
      const names = items.map((item) => (typeof item === "string" ? normalise(item.trim()) : ""));
      return names.every((name) => /^[^\s,]{1,128}$/.test(name)) ? [...new Set(names)] : undefined;
    },
  };
}

/**
 * Parses header rules into values by lower-case name. Null removes the header. TOML has no null, so
 * it uses `false`.
 */
export const headers: ValueReader<Readonly<Record<string, string | null>>> = {
  jsonSchema: { type: "object", additionalProperties: { type: ["string", "null"] } },
  isMap: true,
  allowed:
    "at most 32 header names of up to 8 KiB in all, each with a value of printable ASCII, or null to remove it; none that" +
    " the proxy writes itself (Host, Content-Length, Connection, Via, X-Forwarded-* and the like)",
  read: (written) => {
    if (!isObject(written) || Object.keys(written).length > 32) return undefined;
    const entries: [string, string | null][] = [];
    for (const [typed, value] of Object.entries(written)) {
      const name = typed.toLowerCase();
      if (!TOKEN.test(name) || isProxyHeader(name)) return undefined;
      const text = value === null || value === false ? null : textOf(value)?.trim();
      if (text === undefined || /[^\t -~]/.test(text ?? "")) return undefined;
      entries.push([name, text]);
    }
    return entries.flat().join("").length > 8_192 ? undefined : Object.fromEntries(entries);
  },
};

/**
 * Returns true if the proxy manages this lower-case header, or if servers may confuse it with such
 * a header.
 */
export function isProxyHeader(name: string): boolean {
  const plain = name.replaceAll(/[^a-z0-9]/g, "-");
  return (
    PROXY_HEADERS.has(plain) ||
    /^(?:x-forwarded-|proxy-|patina-|fly-(?:prefer|force|replay))/.test(plain)
  );
}

export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

type JsonObject = Readonly<Record<string, unknown>>;

/** The last long texts, until the next garbage collection. A change concerns two: the old and the new one. */
let recentlyParsed: WeakRef<{ text: string; parsed: JsonObject | null }[]> | undefined;
/** Shorter texts take less than a millisecond to parse. */
const CACHED_LENGTH_MIN = 64 * 1024;

/**
 * Parses a JSON object. Returns null for any other text. Callers may share the result, because each thread
 * inspects changed settings several times, and the longest take about 10 ms to parse.
 */
export function parseObject(text: string): JsonObject | null {
  if (text.length < CACHED_LENGTH_MIN) return parseUncached(text);
  const recent = recentlyParsed?.deref() ?? [];
  const known = recent.find((one) => one.text === text);
  if (known !== undefined) return known.parsed;
  const parsed = parseUncached(text);
  if (recent.push({ text, parsed }) > 2) recent.shift();
  recentlyParsed = new WeakRef(recent);
  return parsed;
}

function parseUncached(text: string): JsonObject | null {
  const parsed = tryParseJson(text);
  return isObject(parsed) ? parsed : null;
}

function textOf(written: unknown): string | undefined {
  if (typeof written === "string") return written;
  const isPlain =
    typeof written === "number" || typeof written === "bigint" || typeof written === "boolean";
  return isPlain ? String(written) : undefined;
}

/**
 * Normalizes a value for matching. Input over 64 characters is never valid and is dropped, which
 * keeps the regexes fast.
 */
function wordOf(written: unknown): string {
  const text = textOf(written) ?? "";
  return text.length > 64 ? "" : text.replaceAll(" ", "").toLowerCase();
}

function within(value: number | null, min: number, max: number): number | undefined {
  return value !== null && value >= min && value <= max ? value : undefined;
}

const TOKEN = /^[\w!#$%&'*+.^`|~-]{1,64}$/;
/** Maximum length of a list, which exceeds any platform's number of regions. */
const LIST_MAX = 64;
const PROXY_HEADERS = new Set(
  (
    "host content-length transfer-encoding connection keep-alive te upgrade expect http2-settings" +
    " via x-request-id trailer forwarded traceparent tracestate date cdn-loop max-forwards x-real-ip"
  ).split(" "),
);
