/**
 * Copies certificate records between an edge's regional and global cluster.
 *
 * Everything that the region stores goes to the global cluster, and thus to all edges. In the other
 * direction, a region receives only the records of its own hostnames, so that its worker hosts can
 * show their status. The newer record always wins, so copying is idempotent. If another region deletes a
 * hostname that this region still has, the copier writes the hostname's `tls` record again.
 *
 * Every edge of the region runs a copier. Each waits one second longer than the edge before it, and
 * usually finds that nothing is left to copy.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import type { Statement } from "#replica/types.ts";
import type { Cluster } from "../config/host-role.ts";
import type { RecordReader } from "./record-reader.ts";
import {
  isNewer,
  isObsolete,
  isReleased,
  parseRecord,
  printRecord,
  writtenAtMs,
  swapStatement,
  upsertStatement,
} from "./records.ts";

interface CertificateCopierOptions {
  readonly node: string;
  readonly readers: Readonly<Record<Cluster, RecordReader>>;
  /** Commits a transaction. Returns false if the replica is not ready for it. */
  readonly publish: (cluster: Cluster, statements: readonly Statement[]) => Promise<boolean>;
  readonly log: Logger;
}

export class CertificateCopier {
  readonly #options: CertificateCopierOptions;
  /** The names to compare, in order, each with the time at which it changed. */
  readonly #queue = new Map<string, number>();
  readonly #failures = new Repeats();
  #sweeps = 0;
  #work: Promise<void> | null = null;

  constructor(options: CertificateCopierOptions) {
    this.#options = options;
  }

  /** Queues names whose records may differ. Resolves when the queue is empty. */
  compare(names: readonly string[]): Promise<void> {
    // If the queue is full, the next sweep finds the rest.
    for (const name of names) {
      if (this.#queue.size < QUEUED_MAX) this.#queue.getOrInsert(name, performance.now());
    }
    return (this.#work ??= this.#drain().finally(() => (this.#work = null)));
  }

  /**
   * Compares all of the region's names, to find changes that were made while no copier was running. It replaces
   * a sweep that is in progress.
   */
  async sweep(): Promise<void> {
    const { regional, global } = this.#options.readers;
    const sweep = ++this.#sweeps;
    try {
      for (const list of ["namesAfter", "hostnamesAfter"] as const) {
        let names = regional[list]("", BATCH_NAMES);
        while (names.length > 0 && sweep === this.#sweeps) {
          const [ours, theirs] = [regional.recordsOfEach(names), global.recordsOfEach(names)];
          const differing = names.filter((name) => {
            if (isDeepStrictEqual(ours.get(name), theirs.get(name))) return false;
            return this.#copies(name, "global").length + this.#copies(name, "regional").length > 0;
          });
          void this.compare(differing);
          await sleep(SWEEP_PAUSE_MS);
          names = regional[list](names.at(-1) ?? "", BATCH_NAMES);
        }
      }
    } catch (error) {
      this.#report(error);
    }
    await this.#work;
  }

  async #drain(): Promise<void> {
    while (this.#queue.size > 0) {
      try {
        if (await this.#copyBatch()) continue;
      } catch (error) {
        this.#report(error);
      }
      await sleep(STEP_MS);
    }
  }

  /** Copies the oldest names that are due. Returns false if none is, or if a replica is not ready. */
  async #copyBatch(): Promise<boolean> {
    const { readers, node, publish } = this.#options;
    const delayMs = Math.min(readers.regional.edgesBefore(node), RANK_MAX) * STEP_MS;
    const oldest = this.#queue.entries().take(BATCH_NAMES).toArray();
    const due = oldest.filter(([, changedMs]) => changedMs + delayMs <= performance.now());
    const writes = CLUSTERS.map((to) => due.flatMap(([name]) => this.#copies(name, to)));
    // A name that changes again during the write must be queued again.
    for (const [name] of due) this.#queue.delete(name);
    let isDone = false;
    try {
      const results = CLUSTERS.map(async (to, index) => {
        const statements = writes[index] ?? [];
        return statements.length === 0 || (await publish(to, statements));
      });
      isDone = !(await Promise.all(results)).includes(false);
    } finally {
      if (!isDone) for (const [name, changedMs] of due) this.#queue.set(name, changedMs);
    }
    // Let lookups run between batches.
    await sleep(0);
    return isDone && due.length > 0;
  }

  /** Returns the statements that bring a name's records in the cluster `to` up to date. */
  #copies(name: string, to: Cluster): Statement[] {
    const { regional, global } = this.#options.readers;
    const [source, target] = to === "global" ? [regional, global] : [global, regional];
    const present = target.recordsOf(name);
    if (to === "regional" && present.size === 0 && !regional.hasHostname(name)) return [];
    const statements: Statement[] = [];
    const records = source.recordsOf(name);
    const [ours, theirs] = to === "global" ? [records, present] : [present, records];
    const restored = restoredTls(ours.get("tls"), theirs.get("tls"));
    if (restored !== null && regional.hasHostname(name)) records.set("tls", restored);
    for (const [kind, record] of records) {
      if (kind === "account" || !isNewer(record, present.get(kind))) continue;
      if (!present.has(kind) && isObsolete(record, Date.now())) continue;
      statements.push(swapStatement({ name, kind, record }, present.get(kind)));
      const isCertificate = kind === "uploaded" || kind === "acme";
      const chain = (isCertificate ? parseRecord(kind, record)?.chain : null) ?? null;
      if (chain === null || target.recordsOf(chain).has("chain")) continue;
      const text = source.recordsOf(chain).get("chain");
      if (text === undefined) continue;
      statements.push(upsertStatement({ name: chain, kind: "chain", record: text }));
    }
    return statements;
  }

  #report(error: unknown): void {
    const times = this.#failures.count(performance.now());
    if (times === 0) return;
    const text = "cannot copy certificates between the regional and the global cluster; retrying";
    this.#options.log.warn?.("certificates-not-copied", `${text}: ${errorText(error)}`, { times });
  }
}

/** Returns the region's `tls` record with a time that supersedes another region's release, or null if none is due. */
function restoredTls(regional: string | undefined, global: string | undefined): string | null {
  if (global === undefined || !isReleased(global) || !isNewer(global, regional)) return null;
  const record = parseRecord("tls", regional);
  return record && printRecord(writtenAtMs(global) + 1, record);
}

const CLUSTERS: readonly Cluster[] = ["global", "regional"];
const STEP_MS = 1_000;
const RANK_MAX = 10;
const BATCH_NAMES = 100;
const QUEUED_MAX = 100_000;
const SWEEP_PAUSE_MS = 20;
