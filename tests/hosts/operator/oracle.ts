/**
 * Records the test's writes, and derives the values that each key may have.
 *
 * Each key has one writer, which waits for every response, so its writes have a total order. A key must
 * have the value of its last certain write or of a later uncertain one. A write is uncertain if it got
 * no response, or if the test has destroyed a disk while no other host was known to have it. If that disk
 * had the only complete copy of a transaction, its other rows may survive on some hosts only.
 */
import type { HostDump } from "./host-messages.ts";

export interface Write {
  readonly key: string;
  /** Null for a delete. */
  readonly value: string | null;
  /** The ID of the host that received the request. */
  readonly host: string;
  /** Null if the write changed nothing on that host, or got no response. */
  readonly version: { readonly actorId: string; readonly number: number } | null;
  readonly isAcknowledged: boolean;
  /** All keys of the transaction, if it has more than one. */
  readonly transactionKeys?: readonly string[] | undefined;
}

interface History {
  /** The value on which all hosts last agreed. */
  agreed: string | null;
  /** The writes since then. */
  writes: (Write & { readonly position: number; isCertain: boolean })[];
}

export class Oracle {
  readonly counts = { acknowledged: 0, destroyed: 0 };
  readonly #histories = new Map<string, History>();
  /** The keys of the transactions whose only complete copy was destroyed. */
  readonly #torn = new Set<string>();
  #position = 0;

  /** Number of writes so far. A copy of a disk contains that host's writes up to this position. */
  get position(): number {
    return this.#position;
  }

  /** Records a write that was not rejected. */
  record(write: Write): void {
    const { writes } = this.#histories.getOrInsert(write.key, { agreed: null, writes: [] });
    writes.push({ ...write, position: ++this.#position, isCertain: write.isAcknowledged });
    if (write.isAcknowledged) this.counts.acknowledged += 1;
  }

  /** Excuses the host's writes after `position` that none of the surviving hosts has received. */
  diskDestroyed(host: string, position: number, survivors: readonly HostDump[]): void {
    for (const { writes } of this.#histories.values()) {
      for (const write of writes.toReversed()) {
        if (write.host !== host || write.position <= position) break;
        if (!write.isCertain) continue;
        if (survivors.some((dump) => hasWrite(dump, write))) break;
        write.isCertain = false;
        for (const key of write.transactionKeys ?? []) this.#torn.add(key);
        this.counts.destroyed += 1;
      }
    }
  }

  /**
   * Returns a line for each key that is wrong on a host or differs between hosts, and for each wrong
   * route. Keys for which `isExempt` returns true are not checked on that host.
   */
  check(
    dumps: ReadonlyMap<string, HostDump>,
    isExempt: (host: string, key: string) => boolean,
  ): string[] {
    const found = [...dumps.values()].flatMap(({ values }) => Object.keys(values));
    const problems = [...new Set([...this.#histories.keys(), ...found])].flatMap((key) => {
      const allowed = this.#allowed(key);
      if (this.#torn.has(key)) return [];
      const hosts = [...dumps].filter(([host]) => !isExempt(host, key));
      const [first = null, ...others] = hosts.map(([, { values }]) => values[key] ?? null);
      if (allowed.includes(first) && others.every((value) => value === first)) return [];
      const actual = hosts.map(([host, { values }]) => `${host}=${values[key] ?? "absent"}`);
      const expected = allowed.map((value) => value ?? "absent").join(" or ");
      return [`${key} must be ${expected}, but is ${actual.join(" ")}`];
    });
    for (const [host, dump] of dumps) {
      const routes = routesOf(dump.values);
      for (const hostname of new Set([...routes.keys(), ...Object.keys(dump.routes)])) {
        if (dump.routes[hostname] === routes.get(hostname)) continue;
        problems.push(
          `${host} routes ${hostname} to ${dump.routes[hostname]}, not to ${routes.get(hostname)}`,
        );
      }
    }
    return problems;
  }

  /** Fixes the values on which all hosts agree, so that no uncertain write may take effect later. */
  agree(values: HostDump["values"], isExempt: (key: string) => boolean): void {
    for (const key of this.#histories.keys()) {
      if (!isExempt(key)) this.#histories.set(key, { agreed: values[key] ?? null, writes: [] });
    }
  }

  #allowed(key: string): (string | null)[] {
    const { agreed = null, writes = [] } = this.#histories.get(key) ?? {};
    const last = writes.findLastIndex(({ isCertain }) => isCertain);
    const values = writes.slice(Math.max(last, 0)).map(({ value }) => value);
    return last < 0 ? [agreed, ...values] : values;
  }
}

/** Returns each hostname's upstream address, or "" if it has none. An app's machine has the app's ID. */
export function routesOf(values: HostDump["values"]): Map<string, string> {
  const routes = new Map<string, string>();
  for (const [key, app] of Object.entries(values)) {
    const [table, hostname = ""] = key.split("/");
    if (table === "hostnames") routes.set(hostname, values[`machines/${app}`] ?? "");
  }
  return routes;
}

/** The value alone is not enough for a delete, because the host may never have received the row. */
function hasWrite({ values, versions }: HostDump, { key, value, version }: Write): boolean {
  if ((values[key] ?? null) !== value) return false;
  if (value !== null) return true;
  const ranges = (version && versions[version.actorId]) ?? [];
  return ranges.some(
    ([start, end]) => version !== null && start <= version.number && version.number <= end,
  );
}
