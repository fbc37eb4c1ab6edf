/** Creates the database of a cluster that has run for many retention periods, without waiting for them. */
import { join } from "node:path";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import { unixMsToNtp64 } from "#replica/core/hlc.ts";
import { Store } from "#replica/store/store.ts";
import type { Host } from "./host.ts";

/**
 * Gives the host a database that has forgotten one replica ID. A second ID has been unused for
 * `idleEpochs`, so the cluster can forget it during the test.
 */
export function createOldFleet(host: Host, idleEpochs: number): void {
  const store = open(join(host.dataFolder, "patina.db"), host.node);
  for (const [at, epochs] of [FORGOTTEN_EPOCHS, idleEpochs].entries()) {
    const visitor = open(join(host.folder, `visitor-${at}.db`), "visitor");
    const { commit } = visitor.transact(
      [{ sql: `INSERT INTO apps (id) VALUES ('visitor-${at}')` }],
      now(),
    );
    visitor.close();
    store.applySlice(
      { changesets: commit?.changesets ?? [], outcomes: [], isSynced: true },
      Infinity,
    );
    store.transact([{ sql: "DELETE FROM apps" }], now());
    const start = { retentionMs: 0, members: [store.actorId], retiredMax: 0 };
    for (let epoch = 0; epoch < epochs; epoch += 1) {
      store.collect({ name: "startEpoch", args: [start], uptimeMs: 0 });
      while (store.collector.view.isPurgeDue)
        store.collect({ name: "purge", args: [], uptimeMs: 0 });
    }
  }
  const { forgottenEpoch } = store.collector.horizon;
  store.close();
  if (forgottenEpoch === 0) throw new Error("the old fleet has not forgotten an ID");
}

function open(path: string, nodeId: string): Store {
  const extensions = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
  const options = { ...extensions, path, nodeId, schemaFiles: readSchemaFiles([]) };
  return new Store(options, { nowMs: () => performance.now(), wallMs: () => Date.now() });
}

function now(): bigint {
  return unixMsToNtp64(Date.now());
}

/** Number of epochs after which an unused ID has been forgotten, with a margin. */
const FORGOTTEN_EPOCHS = 40;
