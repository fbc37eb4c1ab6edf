/** Starts replicas of Patina or Corrosion with equal settings, and uses both through the same API calls. */
import { createInterface } from "node:readline";
import { request } from "undici";
import { ADMIN_JSON_HEADERS } from "../support/admin-token.ts";
import { startCorrosion } from "../support/corrosion-node.ts";
import { sleep, type Host, type LocalCluster } from "../support/local-cluster.ts";
import type { BenchContext } from "../support/measure.ts";

export type Replica = Pick<Host, "gossip" | "databasePath" | "apiPort" | "post" | "stop">;

/** Starts replicas of one program. */
export interface Program {
  readonly name: "Patina" | "Corrosion";
  /** Starts a replica with an empty database. Its API may not respond yet. */
  start(peers: readonly Replica[]): Promise<Replica>;
}

/** Returns Patina, and Corrosion if there is a binary. */
export function createPrograms(
  context: BenchContext,
  cluster: LocalCluster,
  binary: string | null,
): Program[] {
  const schema = cluster.writeSchema(SCHEMA);
  let count = 0;
  const common = (peers: readonly Replica[]) => ({
    name: `replica-${++count}`,
    bootstrap: peers.map(({ gossip }) => gossip),
  });
  const patina: Program = {
    name: "Patina",
    start(peers) {
      const { name, bootstrap } = common(peers);
      const config = {
        db: { schema_paths: [schema] },
        gossip: { bootstrap, plaintext: true, tls: undefined, preset: "wan" },
      };
      return cluster.start({ name, kind: "agent", bootstrap: [], config });
    },
  };
  if (binary === null) return [patina];
  const start: Program["start"] = (peers) =>
    startCorrosion({ context, cluster, schema, binary, ...common(peers) });
  return [patina, { name: "Corrosion", start }];
}

/** Inserts the rows with consecutive IDs from `first` in one transaction. */
export async function insert(
  replica: Pick<Replica, "post">,
  table: Table,
  { first, rows }: { readonly first: number; readonly rows: number },
): Promise<void> {
  const sql = `INSERT INTO ${table} (id, name, value) VALUES (?, ?, ?)`;
  const statements = Array.from({ length: rows }, (_, at) => [sql, [first + at, TEXT, first]]);
  await replica.post("transactions", statements);
}

/** Polls the API until the table `bulk` has this many rows. Errors are expected during a start. */
export async function waitForRows(replica: Replica, rows: number): Promise<void> {
  const query = `SELECT 'complete' WHERE (SELECT count(*) FROM bulk) = ${rows}`;
  const deadlineMs = performance.now() + WAIT_LIMIT_MS;
  for (;;) {
    const [result] = await Promise.allSettled([replica.post("queries", query)]);
    if (result.status === "fulfilled" && result.value.includes('["complete"]')) return;
    if (performance.now() > deadlineMs) {
      const cause: unknown = result.status === "rejected" ? result.reason : undefined;
      throw new Error(`the replica at ${replica.gossip} did not get ${rows} rows`, { cause });
    }
    await sleep(POLL_MS);
  }
}

/** Subscribes to the table `events`, and calls `onRow` with the ID of each row that is inserted. */
export async function subscribe(
  { apiPort }: Replica,
  stack: AsyncDisposableStack,
  onRow: (id: number) => void,
): Promise<void> {
  const { statusCode, body } = await request(`http://127.0.0.1:${apiPort}/v1/subscriptions`, {
    method: "POST",
    headers: ADMIN_JSON_HEADERS,
    body: JSON.stringify("SELECT id, name, value FROM events"),
    bodyTimeout: 0,
  });
  if (statusCode !== 200) throw new Error(`a subscription got ${statusCode}: ${await body.text()}`);
  const lines = createInterface({ input: body });
  stack.defer(() => {
    lines.close();
    // Destroying the body aborts the request, which it reports as an error.
    body.on("error", () => {}).destroy();
  });
  await new Promise<void>((resolve, reject) => {
    lines.on("close", () => reject(new Error("a subscription ended before its rows did")));
    lines.on("line", (line) => {
      const event = JSON.parse(line) as { eoq?: unknown; change?: [string, number, number[]] };
      if (event.eoq !== undefined) resolve();
      if (event.change !== undefined) onRow(event.change[2][0] as number);
    });
  });
}

/** Time after which a row that has not arrived fails the benchmark. */
export const WAIT_LIMIT_MS = 60_000;

/** `events` has a subscriber, and `bulk` has none. */
const TABLES = ["events", "bulk"] as const;
type Table = (typeof TABLES)[number];
const SCHEMA = TABLES.map(
  (table) => `CREATE TABLE ${table} (id INTEGER NOT NULL PRIMARY KEY, name TEXT, value INTEGER);\n`,
).join("");
const TEXT = "x".repeat(60);
const POLL_MS = 25;
