/** One entry of `rate_limits`: the requests that it applies to, and the key that each one counts against. */
import { clientOf } from "#base/net/ip-address.ts";
import { SaltedHash } from "#base/bytes/salted-hash.ts";
import type { RateCharge } from "#routing/rates/rate-table.ts";
import { headerKeyOf, type RuleRequest } from "#routing/rules/rule-request.ts";
import { type LimitPrefix, limitPrefixOf } from "./limited-path.ts";
import type { LimitedRequest } from "./limited-request.ts";
import type { LimitSetting } from "./limit-settings.ts";

/** Holds the key of the current request in its own fields, so that charging it allocates nothing. */
export class RateLimit implements RateCharge {
  readonly costMs: number;
  readonly capacityMs: number;
  readonly isShared: boolean;
  appLow = 0;
  appHigh = 0;
  low = 0;
  high = 0;
  /** Number of the current request's `valuesOf` that have been counted. */
  chargedValues = 0;
  readonly #setting: LimitSetting;
  readonly #name: string;
  readonly #header: string;
  /** Null if the limit applies to all paths. */
  readonly #prefix: LimitPrefix | null;
  readonly #hash: SaltedHash;
  #hashedApp: string | null = null;
  /** The address that `low` and `high` stand for, or null if they stand for a header. */
  #hashedAddress: string | null = null;

  constructor(setting: LimitSetting, index: number) {
    const { requests, window_ms: windowMs, burst = requests, by = "ip" } = setting;
    this.costMs = windowMs / requests;
    this.capacityMs = (burst * windowMs) / requests;
    this.isShared = setting.scope === "cluster";
    this.#setting = setting;
    this.#name = setting.name ?? `limit-${index + 1}`;
    this.#header = by.startsWith("header:") ? headerKeyOf(by.slice("header:".length)) : "";
    this.#prefix = limitPrefixOf(setting.path_prefix ?? "/");
    // A limit keeps its usage when other settings change, and starts afresh when it changes itself.
    COMMON_HASH.compute(JSON.stringify(setting));
    this.#hash = new SaltedHash([COMMON_HASH.low, COMMON_HASH.high]);
  }

  appliesTo(request: LimitedRequest): boolean {
    const { method: methods } = this.#setting;
    if (methods !== undefined && !methods.includes(request.parsed.method)) return false;
    return this.#prefix === null || request.mayBeWithin(this.#prefix);
  }

  /**
   * Returns the header values that a request counts against, or only "" if it counts by address or app.
   * Servers differ in which line of a repeated header they read, so all values count.
   */
  valuesOf(request: LimitedRequest): readonly string[] {
    const values = this.#header === "" ? NO_VALUE : request.headerKeys(this.#header);
    return values.length === 0 ? NO_VALUE : values;
  }

  /** Sets the key to that of a request and one of its `valuesOf`. */
  select(request: RuleRequest, app: string, value: string): void {
    if (app !== this.#hashedApp) {
      COMMON_HASH.compute((this.#hashedApp = app));
      this.appLow = COMMON_HASH.low;
      this.appHigh = COMMON_HASH.high;
    }
    if (value !== "") {
      this.#hashedAddress = null;
      // A header that looks like an address must not use up that address's requests.
      return this.#setKey(value, 1);
    }
    const address = this.#setting.by === "app" ? "" : request.clientAddress;
    if (address !== this.#hashedAddress) this.#setKey(clientOf(address), 0);
    this.#hashedAddress = address;
  }

  /** Returns the headers of a 429 response, as in draft-ietf-httpapi-ratelimit-headers-10. */
  rejectionLines(waitMs: number): string[] {
    const { requests, window_ms: windowMs } = this.#setting;
    const seconds = Math.ceil(waitMs / 1_000);
    return [
      `retry-after: ${seconds}`,
      `ratelimit: "${this.#name}";r=0;t=${seconds}`,
      `ratelimit-policy: "${this.#name}";q=${requests};w=${Math.ceil(windowMs / 1_000)}`,
    ];
  }

  describe(): string {
    const { requests, window_ms: windowMs, by = "ip", scope = "edge" } = this.#setting;
    return `${this.#name} allows ${requests} requests in ${windowMs / 1_000} s by ${by}, per ${scope}`;
  }

  #setKey(text: string, kind: number): void {
    this.#hash.compute(text);
    this.low = this.#hash.low;
    this.high = this.#hash.high ^ kind;
  }
}

/** Its salt is fixed, because all edges must compute the same keys. */
const COMMON_HASH = new SaltedHash([0, 0]);
const NO_VALUE = [""];
