/**
 * Resolves bootstrap entries to the addresses of replicas to join. The entry formats are
 * Corrosion's: `host:port` uses the system resolver, and `host:port@server` queries the given DNS
 * server.
 */
import { lookup, Resolver } from "node:dns/promises";
import { isIP } from "node:net";
import { errorText } from "#base/errors.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import { failure, success, type Result } from "#base/result.ts";
import { canonicalAddress } from "./core/swim/address.ts";
import type { Address } from "./types.ts";

/** Result of resolving the bootstrap entries. */
export interface ResolvedBootstrap {
  /** Addresses to announce this replica to, excluding its own. */
  readonly addresses: Address[];
  /** One error per entry that failed to resolve. There may be replicas that were not found. */
  readonly problems: readonly string[];
}

/**
 * Resolves the configured bootstrap entries and schedules the next lookup. Lookups repeat every
 * minute because addresses change. They repeat sooner while an entry fails, because a host can
 * start before its DNS resolver does.
 */
export class BootstrapNames {
  readonly #entries: readonly string[];
  readonly #self: Address;
  readonly #log: Logger;
  readonly #listMembers: () => Promise<readonly string[]>;
  /** The current lookup interval, in periods. `#left` counts the periods until the next lookup. */
  #pause = 0;
  #left = 0;
  #found = new Set<Address>();

  /** `listMembers` supplies the addresses if no entry names another host. */
  constructor(
    entries: readonly string[],
    self: Address,
    log: Logger,
    listMembers: () => Promise<readonly string[]> = async () => [],
  ) {
    this.#listMembers = listMembers;
    this.#entries = entries;
    this.#self = self;
    this.#log = log;
  }

  /** The addresses that the latest lookup has found so far. */
  get addresses(): Address[] {
    return [...this.#found];
  }

  /** Resolves all entries. `isDue` returns false until this finishes, however long it takes. */
  async lookUpAll(): Promise<ResolvedBootstrap> {
    this.#left = Infinity;
    this.#found = new Set();
    const resolved = await this.#resolve();
    const isComplete = resolved.problems.length === 0;
    this.#pause = isComplete ? PERIODS_MAX : Math.min(this.#pause * 2 || 1, PERIODS_MAX);
    this.#left = this.#pause;
    return resolved;
  }

  /** Returns whether the next lookup is due. Must be called once per `BOOTSTRAP_PERIOD_MS`. */
  isDue(): boolean {
    this.#left -= 1;
    return this.#left <= 0;
  }

  async #resolve(): Promise<ResolvedBootstrap> {
    let entries = this.#entries;
    try {
      if (entries.every((entry) => entry === this.#self)) entries = await this.#listMembers();
    } catch (error) {
      const problem = `cannot read the list of the cluster's members: ${errorText(error)}`;
      this.#log.warn?.("bootstrap-unresolved", problem);
      return { addresses: [], problems: [problem] };
    }
    return await resolveBootstrap(entries, this.#self, this.#log, this.#found);
  }
}

/**
 * Resolves all entries concurrently to addresses of the same IP family as `self`. A name that does
 * not resolve, or an address of the other family, is logged and skipped. The next lookup retries
 * it. Each address is added to `found` as soon as it is known.
 */
export async function resolveBootstrap(
  entries: readonly string[],
  self: Address,
  log: Logger,
  found = new Set<Address>(),
): Promise<ResolvedBootstrap> {
  const family = isIP(splitHostPort(self).host) === 6 ? 6 : 4;
  const lookups = entries.map(async (entry) => {
    const [name = "", server] = entry.split("@");
    const { host, port } = splitHostPort(name);
    const ips = await addressesOf({ host, family, server }, log);
    if (!ips.ok) return [ips.error];
    for (const ip of ips.value) {
      const address = canonicalAddress(joinHostPort(ip, port));
      if (address.ok && address.value !== self) found.add(address.value);
    }
    return [];
  });
  const problems = (await Promise.all(lookups)).flat();
  return { addresses: [...found], problems };
}

interface Question {
  readonly host: string;
  readonly family: 4 | 6;
  /** Address of the DNS server to query, with an optional port. */
  readonly server: string | undefined;
}

async function addressesOf(question: Question, log: Logger): Promise<Result<string[], string>> {
  const { host, family } = question;
  const literal = isIP(host);
  if (literal === family) return success([host]);
  try {
    if (literal !== 0)
      throw new Error(`not an IPv${family} address, but this replica uses IPv${family}`);
    return success(await lookUp(question));
  } catch (error) {
    const problem = `${host}: ${errorText(error)}`;
    log.warn?.("bootstrap-unresolved", problem, { host });
    return failure(problem);
  }
}

async function lookUp({ host, family, server }: Question): Promise<string[]> {
  if (server === undefined) {
    return (await lookup(host, { all: true, family })).map((found) => found.address);
  }
  // Replica startup waits for this lookup. An unresponsive server delays it by about 5 s.
  const resolver = new Resolver({ timeout: 2000, maxTimeout: 2000, tries: 2 });
  resolver.setServers([server]);
  return family === 4 ? resolver.resolve4(host) : resolver.resolve6(host);
}

/** Interval at which `BootstrapNames.isDue` is polled. Lookup intervals are multiples of it. */
export const BOOTSTRAP_PERIOD_MS = 5_000;
/** Longest interval between lookups, in periods: one minute. */
const PERIODS_MAX = 12;
