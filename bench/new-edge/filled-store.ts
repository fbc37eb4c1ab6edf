/** Fills databases by merging changesets, as replication does. */
import { statSync } from "node:fs";
import type { ApplyJob } from "#replica/store/merge/apply.ts";
import { Store } from "#replica/store/store.ts";
import type { Changeset } from "#replica/types.ts";
import { storeOptionsOf } from "../support/store.ts";

/**
 * Merges all changesets into a database and returns its file size in bytes. The store runs on this
 * thread, with large transactions, because each commit rewrites every index page that it has touched.
 */
export function fill(
  path: string,
  changesets: Iterable<Changeset>,
  schemaPaths: readonly string[] = [],
): number {
  const clocks = { nowMs: () => performance.now(), wallMs: () => Date.now() };
  const store = new Store(storeOptionsOf({ path, schemaPaths }), clocks);
  try {
    store.databaseForTests.pragma(`cache_size = -${CACHE_KIB}`);
    store.databaseForTests.pragma("synchronous = OFF");
    const some: Changeset[] = [];
    for (const changeset of changesets) {
      if (some.push(changeset) === MERGED_TOGETHER) merge(store, some.splice(0));
    }
    merge(store, some);
    // The WAL checkpoint at closing then flushes the file, instead of the kernel during a measurement.
    store.databaseForTests.pragma("synchronous = NORMAL");
  } finally {
    store.close();
  }
  return statSync(path).size;
}

function merge(store: Store, changesets: readonly Changeset[]): void {
  const job: ApplyJob = { changesets, outcomes: [] };
  while (job.outcomes.length < changesets.length) store.applySlice(job, Infinity);
  const bad = job.outcomes.find(({ kind }) => kind !== "applied");
  if (bad !== undefined) throw new Error(`a changeset was not applied: ${bad.kind} ${bad.reason}`);
}

/** Number of changesets per transaction. They use about 150 MB of memory. */
const MERGED_TOGETHER = 50_000;
/** Large enough for the indexes of a million machines. */
const CACHE_KIB = 512 * 1024;
