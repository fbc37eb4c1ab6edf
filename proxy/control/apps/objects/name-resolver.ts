/**
 * Resolves the DNS names in service addresses, with a short cache and a limit on concurrent
 * lookups. Addresses that no machine may have are dropped from every answer, because whoever
 * controls a name could otherwise point edges at them.
 */
import { lookup, Resolver } from "node:dns/promises";
import { isIP } from "node:net";
import { errorText } from "#base/errors.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import { failure, success, type Result } from "#base/result.ts";
import { isOpenToChecks } from "./documents/machine-address.ts";

/** Returns all IP addresses of a name, or rejects. */
type Lookup = (host: string) => Promise<readonly string[]>;

/** The usable addresses of a name, sorted with IPv4 first, or the reason why there are none. */
export type Answer = Result<readonly [string, ...string[]], string>;

interface NameResolverOptions {
  readonly lookup: Lookup;
  /** Time for which an answer or a failure is reused. */
  readonly cacheMs: number;
  /** Tests an address against `routing.machine_networks`. If omitted, all addresses pass. */
  readonly isMachineHost?: ((host: string) => boolean) | undefined;
}

export class NameResolver {
  readonly #options: NameResolverOptions;
  /** Ordered by expiry, because all entries have the same lifetime. */
  readonly #cache = new Map<string, { readonly answer: Answer; readonly expiresMs: number }>();
  readonly #pending = new Map<string, Promise<Answer>>();
  readonly #waiting: (() => void)[] = [];
  #running = 0;

  constructor(options: NameResolverOptions) {
    this.#options = options;
  }

  /** Returns the cached answer for a name, or null if `resolve` would have to look it up. */
  peek(host: string): Answer | null {
    const nowMs = performance.now();
    for (const [name, { expiresMs }] of this.#cache) {
      if (expiresMs > nowMs) break;
      this.#cache.delete(name);
    }
    return this.#cache.get(host)?.answer ?? null;
  }

  /** Returns the cached answer, or looks the name up. Never rejects. */
  async resolve(host: string): Promise<Answer> {
    return this.peek(host) ?? (await this.refresh(host));
  }

  /** Looks a name up, bypassing the cache. Never rejects. */
  refresh(host: string): Promise<Answer> {
    return this.#pending.getOrInsertComputed(host, async () => {
      const answer = await this.#lookUp(host);
      this.#pending.delete(host);
      this.#cache.delete(host);
      this.#cache.set(host, { answer, expiresMs: performance.now() + this.#options.cacheMs });
      return answer;
    });
  }

  async #lookUp(host: string): Promise<Answer> {
    if (this.#running < LOOKUPS_MAX) this.#running += 1;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      const all = await this.#options.lookup(host);
      const [first, ...rest] = all
        .filter((ip) => isOpenToChecks(joinHostPort(ip, 1)))
        .filter((ip) => this.#options.isMachineHost?.(ip) !== false)
        .toSorted((one, other) => isIP(one) - isIP(other) || (one < other ? -1 : 1));
      if (first !== undefined) return success([first, ...rest]);
      if (all.length === 0) return failure(`${host} does not resolve: it has no address`);
      return failure(
        `${host} resolves to ${all.toSorted().join(", ")}, which is link-local, not a single` +
          " host, or outside routing.machine_networks",
      );
    } catch (error) {
      return failure(`${host} does not resolve: ${errorText(error)}`);
    } finally {
      const next = this.#waiting.shift();
      if (next === undefined) this.#running -= 1;
      else next();
    }
  }
}

/** Returns a lookup that queries `servers`, or the system's resolver if there are none. */
export function createLookup(servers: readonly string[]): Lookup {
  const query = createQuery(servers);
  // RFC 6761 section 6.3. Many hosts files list only one of the two addresses.
  return async (host) => (/^localhost\.?$/i.test(host) ? ["127.0.0.1", "::1"] : await query(host));
}

function createQuery(servers: readonly string[]): Lookup {
  if (servers.length === 0) {
    return async (host) => (await lookup(host, { all: true })).map(({ address }) => address);
  }
  return async (host) => {
    // A resolver is not reused, because it would cache answers.
    const resolver = new Resolver({ timeout: 2_000, maxTimeout: 2_000, tries: 2 });
    resolver.setServers(servers);
    try {
      return await resolver.resolve4(host);
    } catch (error) {
      // Any other failure must not move a service from its IPv4 address to an IPv6 address.
      if ((error as NodeJS.ErrnoException).code !== "ENODATA") throw error;
      return await resolver.resolve6(host);
    }
  };
}

/** System lookups share Node's thread pool, so more concurrency would only queue there. */
const LOOKUPS_MAX = 8;
