/**
 * Distinguishes a host that has vanished from one on which only Patina has stopped.
 *
 * An address cannot change its owner without being unreachable for a while. The machines of a host that is
 * down are therefore probed until the first failure. A later response proves nothing.
 */
import type { HostAddress } from "#routing/table/candidates/host-addresses.ts";
import type { Place } from "#routing/types.ts";
import type { Absence } from "./address-owners.ts";

interface VanishedHostsOptions {
  readonly goneAfterMs: number;
  /** Returns the services that edges reach directly at the host's own IP address. */
  readonly targetsOf: (host: string) => Promise<readonly Place[]>;
  readonly accepts: (target: Place) => Promise<boolean>;
}

interface Watch {
  dueAtMs: number;
  /** Read once, because a host that is down publishes nothing. */
  targets?: readonly Place[];
  failedIp?: string;
}

export class VanishedHosts {
  readonly #options: VanishedHostsOptions;
  readonly #watches = new Map<string, Watch>();
  #probing = 0;

  constructor(options: VanishedHostsOptions) {
    this.#options = options;
  }

  /** Returns the hosts that are gone and have failed a probe. Times are monotonic. */
  list(absences: ReadonlyMap<string, Absence>, nowMs: number): HostAddress[] {
    return [...absences].flatMap(([name, { downAtMs }]) => {
      const ip = this.#watches.get(name)?.failedIp;
      const isGone = nowMs - downAtMs >= this.#options.goneAfterMs;
      return ip !== undefined && isGone ? { name, ip, hasVanished: true } : [];
    });
  }

  /** Runs the probes that are due, the most overdue first. Calls may overlap. */
  async probe(absences: ReadonlyMap<string, Absence>, nowMs: number): Promise<void> {
    for (const host of this.#watches.keys()) if (!absences.has(host)) this.#watches.delete(host);
    for (const host of absences.keys()) this.#watches.getOrInsert(host, { dueAtMs: nowMs });
    const due = [...this.#watches]
      .filter(([, { dueAtMs, failedIp }]) => dueAtMs <= nowMs && failedIp === undefined)
      .toSorted(([, one], [, other]) => one.dueAtMs - other.dueAtMs)
      .slice(0, HOSTS_MAX - this.#probing);
    await Promise.all(
      due.map(async ([host, watch]) => {
        watch.dueAtMs = nowMs + PERIOD_MS;
        this.#probing += 1;
        await this.#probeHost(host, watch).finally(() => (this.#probing -= 1));
      }),
    );
  }

  async #probeHost(host: string, watch: Watch): Promise<void> {
    const { targetsOf, accepts } = this.#options;
    watch.targets ??= (await targetsOf(host)).slice(0, TARGETS_MAX);
    const [first] = watch.targets;
    if (first === undefined) watch.dueAtMs = Infinity;
    else if (!(await Promise.all(watch.targets.map(accepts))).includes(true))
      watch.failedIp = first.host;
  }
}

/** Shorter than a cloud takes to boot another host at the address. */
const PERIOD_MS = 5_000;
/** Number of hosts that are probed concurrently. */
const HOSTS_MAX = 32;
const TARGETS_MAX = 3;
