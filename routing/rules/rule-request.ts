/** Reads the parts of a request that rules, splits, sessions and rate limits refer to, each at most once. */
import { charCodesOf } from "#base/text/char-codes.ts";

/** A request, as a proxy thread or `patina explain` provides it. */
export interface RequestFacts {
  readonly method: string;
  /** In lower case, without a port. */
  readonly host: string;
  /** The path and query. */
  readonly target: string;
  readonly scheme: string;
  readonly clientAddress: string;
  /** Null if the connection has closed too early to find out. If it is absent, no listener matches. */
  readonly arrival?: Arrival | null | undefined;
  headerValues(name: string): string[];
  /** Returns every header with its lower-case name. It makes looking up many names cheaper. */
  allHeaders?(): readonly (readonly [name: string, value: string])[];
}

/** The scheme that a client has used, and the IP address and port to which it has connected. */
export interface Arrival {
  readonly scheme: "http" | "https";
  readonly address: string;
  readonly port: number;
}

/** The parts of a request that have named values, as a rule's `match` calls them. */
export type ValueSource = "headers" | "cookies" | "query";

export class RuleRequest {
  readonly facts: RequestFacts;
  readonly path: string;
  /** The query with its "?", or "". */
  readonly search: string;
  #host: string | null = null;
  #port: number | null = null;
  #scheme: string | null = null;
  #clientAddress: string | null = null;
  #method: string | null = null;
  #valuesByHeader: Map<string, readonly string[]> | null = null;
  #headers: string[] | null = null;
  #cookies: string[] | null = null;
  #query: string[] | null = null;

  constructor(facts: RequestFacts) {
    const { target } = facts;
    this.facts = facts;
    this.path = pathOf(target);
    this.search = target.slice(this.path.length);
  }

  /** The host without a trailing dot. */
  get host(): string {
    if (this.#host !== null) return this.#host;
    const { host } = this.facts;
    return (this.#host = host.endsWith(".") ? host.slice(0, -1) : host);
  }

  /** The port in the Host header, or undefined if it has none. */
  get port(): number | undefined {
    this.#port ??= Number(/:(\d+)$/.exec(this.header("host")[0] ?? "")?.[1] ?? 0);
    return this.#port || undefined;
  }

  /** The scheme, or "" if it is unknown. */
  get scheme(): string {
    return (this.#scheme ??= this.facts.scheme);
  }

  get clientAddress(): string {
    return (this.#clientAddress ??= this.facts.clientAddress);
  }

  /** The method in upper case, because frameworks such as Django and Flask treat `post` as `POST`. */
  get method(): string {
    return (this.#method ??= this.facts.method.toUpperCase());
  }

  /** Returns the values of all lines of a header. */
  header(name: string): readonly string[] {
    this.#valuesByHeader ??= new Map();
    const values = this.#valuesByHeader.get(name) ?? this.facts.headerValues(name);
    this.#valuesByHeader.set(name, values);
    return values;
  }

  /** Returns the first value of a cookie. */
  cookie(name: string): string | undefined {
    const pairs = this.pairs("cookies");
    for (let at = 0; at < pairs.length; at += 2) if (pairs[at] === name) return pairs[at + 1];
    return undefined;
  }

  /**
   * Returns names and values alternately, in the order of the request. Header names come from `headerKeyOf`,
   * cookies have no quotes, and query parameters are decoded.
   */
  pairs(source: ValueSource): readonly string[] {
    if (source === "cookies") return (this.#cookies ??= cookiesOf(this.header("cookie").join(";")));
    if (source === "query") return (this.#query ??= parametersOf(this.search));
    this.#headers ??= (this.facts.allHeaders?.() ?? []).flatMap(([name, value]) => [
      headerKeyOf(name),
      value,
    ]);
    return this.#headers;
  }

  /** Discards the cached results of `pairs`, which can be ten times as large as the request. */
  releasePairs(): void {
    this.#headers = this.#cookies = this.#query = null;
  }
}

/** A request in which filters can store state. */
export interface StatefulRequest extends RequestFacts {
  get(slot: Slot): RuleRequest | undefined;
  set(slot: Slot, value: RuleRequest): void;
}

interface Slot {
  readonly name: string;
  readonly value?: RuleRequest;
}

/** Returns the instance that all filters share, in every app that the request reaches. */
export function ruleRequestOf(request: StatefulRequest): RuleRequest {
  let parsed = request.get(SHARED);
  if (parsed === undefined) request.set(SHARED, (parsed = new RuleRequest(request)));
  return parsed;
}

/** Replaces the instance that `ruleRequestOf` returns. */
export function replaceRuleRequest(request: StatefulRequest, parsed: RuleRequest): void {
  request.set(SHARED, parsed);
}

export function pathOf(target: string): string {
  const queryAt = target.indexOf("?");
  return queryAt < 0 ? target : target.slice(0, queryAt);
}

/** Returns one spelling for names that CGI-style servers treat as equal, such as `X_User` and `x-user`. */
export function headerKeyOf(name: string): string {
  return name.toLowerCase().replaceAll(/[^a-z0-9-]/g, "-");
}

function cookiesOf(header: string): string[] {
  const pairs: string[] = [];
  const codes = charCodesOf(header);
  const { length } = header;
  const trimmed = (from: number, to: number): string => {
    const text = String.prototype.slice.call(header, from, to);
    return isVisible(codes[from] as number) && isVisible(codes[to - 1] as number)
      ? text
      : text.trim();
  };
  for (let start = 0, end = 0; start < length; start = end + 1) {
    for (end = start; end < length && codes[end] !== SEMICOLON;) end += 1;
    if (end === start) continue;
    while (start < end && codes[start] === SPACE) start += 1;
    let equalsAt = start;
    while (equalsAt < end && codes[equalsAt] !== EQUALS) equalsAt += 1;
    const value = equalsAt < end ? trimmed(equalsAt + 1, end) : "";
    const isQuoted = value.length > 1 && value[0] === '"' && value.endsWith('"');
    pairs.push(
      equalsAt > start ? trimmed(start, equalsAt) : "",
      isQuoted ? value.slice(1, -1) : value,
    );
  }
  return pairs;
}

function isVisible(code: number): boolean {
  return code > SPACE && code < 0x7f;
}

function parametersOf(search: string): string[] {
  const pairs: string[] = [];
  for (const [name, value] of new URLSearchParams(search)) pairs.push(name, value);
  return pairs;
}

const SHARED = { name: "parsed request" };
const SPACE = 0x20;
const SEMICOLON = 0x3b;
const EQUALS = 0x3d;
