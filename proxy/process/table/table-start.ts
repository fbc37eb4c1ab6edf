/**
 * Connects the thread that builds the routing table, and its replacements, to the rest of the edge
 * process.
 */
import type { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import type { Watchdog } from "#watchdog/watchdog.ts";
import { loadFirstImage } from "../../table-builder/saved-table/first-image.ts";
import type { QuarantineStore } from "../../table-builder/quarantine/quarantine-store.ts";
import type { SharedState } from "../shared-state.ts";
import { TableClient } from "./table-client.ts";
import { TableReplacement } from "./table-replacement.ts";
import type { ThreadCommand, ThreadData } from "../threads/messages.ts";

interface TableStartOptions {
  readonly watchdog: Watchdog;
  readonly log: Logger;
  readonly shared: SharedState;
  readonly data: ThreadData;
  /** Returns the quarantine store, or null until it has been loaded. */
  readonly quarantine: () => QuarantineStore | null;
  /** Sends a command to the replica thread, if it is running. */
  readonly sendToReplica: (command: ThreadCommand) => void;
  /** Sends a command to the global replica's thread, if it is running. */
  readonly sendToGlobal: (command: ThreadCommand) => void;
  readonly onFailure: (error: PatinaError) => void;
}

/** Starts the thread that builds the routing table. Call `loadFirst` on the result next. */
export function startTable(options: TableStartOptions): TableReplacement {
  const { watchdog, log, shared, data, quarantine, sendToGlobal, sendToReplica, onFailure } =
    options;
  const held = () => quarantine()?.state ?? NO_QUARANTINE;
  return new TableReplacement({
    watchdog,
    log,
    quarantine: held,
    loadImage: () => {
      const { db, routing } = data.effective.config;
      const { cautiousUntil } = held();
      return loadFirstImage(shared.ofMain.table, {
        databasePath: db.path,
        routing,
        cautiousUntil,
        log,
      });
    },
    start: ({ isNext, onCrash }) =>
      new TableClient(
        { ...data, table: shared.ofBuilder({ isNext }), isNext },
        {
          superseded: (ids) => quarantine()?.superseded(ids),
          cautionEnded: () => quarantine()?.cautionEnded(),
          sendToGlobal: (statements) => sendToGlobal({ kind: "publish", statements }),
          failed: onFailure,
          crashed: onCrash,
        },
      ),
    processStallReports: async () => await quarantine()?.processStallReports(),
    onUnattended: (isUnattended) => {
      const table = isUnattended ? shared.ofMain.table : null;
      sendToReplica({ kind: "unattended", table });
    },
    onReplaced: (cause) => shared.tableReplaced(cause),
  });
}
