/** Reads the services of this host's machines, and repeats such a scan after relevant writes. */
import { setTimeout as sleep } from "node:timers/promises";
import { CONNECT_AS_SERVICE } from "#model/rows/service-attributes.ts";
import { splitVia } from "#model/rows/service-via.ts";
import { serialTask } from "#base/serial-task.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import type { SqlValue } from "#replica/types.ts";

export interface OwnService {
  readonly machine: string;
  readonly app: string;
  readonly state: string;
  readonly name: string;
  /** `IP:PORT` or `unix:PATH`. */
  readonly address: string;
  readonly protocol: string;
  readonly connectAs?: string | undefined;
}

/** Receives a machine that this host has written, or nothing if only addresses have changed. */
export type MachineListener = (machine?: Pick<MachineDocument, "id" | "services">) => void;

/** Yields the services of a node's machines in any state, or only of those in `ids`. */
export async function* readOwnServices(
  store: Pick<StoreClient, "select">,
  node: string,
  ids?: readonly string[],
): AsyncGenerator<OwnService> {
  const sql = pageOf(
    ids ? "id IN (SELECT value FROM json_each(?)) AND +node_id = ?" : "node_id = ?",
  );
  const params = ids ? [JSON.stringify(ids), node] : [node];
  for (let after: SqlValue | undefined = 0n; after !== undefined;) {
    const rows: SqlValue[][] = await store.select(sql, [...params, after]);
    const machines = new Set(rows.map((row) => row.at(-1)));
    after = machines.size < PAGE_MACHINES ? undefined : rows.at(-1)?.at(-1);
    for (const row of rows.filter(([, , name]) => name !== null)) {
      const [machine = "", app = "", name = "", column = "", protocol = "", connectAs, state = ""] =
        row.map(String);
      const { address } = splitVia(column);
      yield { machine, app, state, name, address, protocol, connectAs: connectAs || undefined };
    }
  }
}

/** Returns a function that requests a scan, which must not reject. Scans use at most a tenth of the time. */
export function pacedScan(scan: () => Promise<void>): () => void {
  const run = serialTask(async () => {
    const startMs = performance.now();
    await scan();
    await sleep(9 * (performance.now() - startMs), undefined, { ref: false });
  });
  return () => void run();
}

/** The store thread does nothing else during a query. */
const PAGE_MACHINES = 500;
const pageOf = (
  condition: string,
): string => `SELECT m.id, m.app_id, s.name, s.address, s.protocol, coalesce(c.status, ''), m.state, m.position
  FROM (SELECT id, app_id, state, rowid AS position FROM patina_machines
    WHERE ${condition} AND rowid > ? ORDER BY rowid LIMIT ${PAGE_MACHINES}) m
  LEFT JOIN patina_services s ON s.machine_id = m.id
  LEFT JOIN patina_checks c ON c.machine_id = m.id AND c.service = '${CONNECT_AS_SERVICE}' AND c.name = s.name
  ORDER BY m.position`;
