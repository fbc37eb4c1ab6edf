/** Fills databases by merging changesets, as replication does. */
import { statSync } from "node:fs";
import { GLOBAL_SCHEMA } from "../../proxy/process/schema-sources.ts";
import type { StoreClient } from "../../replica/store/thread/store-client.ts";
import type { Changeset } from "../../replica/types.ts";
import { withStore } from "../store.ts";

/** A database of a region's cluster, or of the global one. */
export interface Place {
  readonly path: string;
  readonly isGlobal: boolean;
}

/** Merges all changesets into a database and returns its file size in bytes. */
export async function fill(place: Place, changesets: Iterable<Changeset>): Promise<number> {
  await withPlace(place, async (store) => {
    const merge = async (some: readonly Changeset[]): Promise<void> => {
      const outcomes = await store.apply(some);
      const bad = outcomes.find(({ kind }) => kind !== "applied");
      if (bad !== undefined) throw new Error(`a changeset was not applied: ${bad.kind}`);
    };
    // Generate the next batch while the previous one is being merged.
    let merging: Promise<void> = Promise.resolve();
    let some: Changeset[] = [];
    for (const changeset of changesets) {
      if (some.push(changeset) < MERGED_TOGETHER) continue;
      await merging;
      merging = merge(some);
      some = [];
    }
    await merging;
    await merge(some);
  });
  return statSync(place.path).size;
}

/** Opens a database's store for the duration of `work`. */
export async function withPlace(
  { path, isGlobal }: Place,
  work: (store: StoreClient) => Promise<void>,
): Promise<void> {
  await withStore({ path, schemaPaths: isGlobal ? [GLOBAL_SCHEMA] : [] }, work);
}

/** Batch size, large enough that the store is never idle. */
const MERGED_TOGETHER = 500;
