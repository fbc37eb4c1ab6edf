/** Runs a replica's store in the benchmark process. */
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import type { StoreOptions } from "#replica/store/store.ts";
import { StoreClient } from "#replica/store/thread/store-client.ts";
import { startStore } from "#replica/store/thread/store-thread.ts";

interface StorePlace {
  readonly path: string;
  readonly schemaPaths: readonly string[];
}

export function storeOptionsOf({ path, schemaPaths }: StorePlace): StoreOptions {
  return {
    path,
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    nodeId: "bench",
    schemaFiles: readSchemaFiles(schemaPaths),
  };
}

/** Opens a database's store for the duration of `work`. */
export async function withStore(
  place: StorePlace,
  work: (store: StoreClient) => Promise<void>,
): Promise<void> {
  const thread = await startStore(storeOptionsOf(place));
  try {
    const store = await StoreClient.connect(thread.connect());
    await work(store);
    store.close();
  } finally {
    await thread.close();
  }
}
