/**
 * Tests recovery after a power failure loses a replica's latest commits, using real replicas on
 * loopback. To simulate the failure, the open database is copied, its WAL is truncated to an
 * earlier commit, and the copy is started with a different boot ID.
 */
import { copyFileSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { statSync, truncateSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/metric-slots.ts";
import { crsqlitePath, sqlDeadlinePath } from "../bin/setup/paths.js";
import { apiSection, dbSection, gossipSection, perfSection, replicaSection } from "./config.ts";
import { StoreClient } from "./store/thread/store-client.ts";
import { startStore } from "./store/thread/store-thread.ts";
import { REPLICA_METRICS } from "./metrics.ts";
import { startReplica } from "./replica.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-own-versions-"));
const closers: (() => Promise<void>)[] = [];

afterAll(() => rmSync(folder, { recursive: true, force: true }));
afterEach(async () => {
  for (const close of closers.splice(0).toReversed()) await close();
});

test("a replica recovers its lost versions from a peer and does not reuse their numbers", async () => {
  const peer = await startHost("peer", {});
  const { actorId, head } = await writeAndLose("lost", peer);

  const again = await startHost("lost", { bootId: "second", bootstrap: [peer.gossip] });
  expect(again.actorId).toBe(actorId);
  await again.waitFor("own-versions-settled");
  expect(await again.head(actorId)).toBeGreaterThanOrEqual(head);
  await again.ownNode();
  await again.write("after");
  await peer.rowOf("after");
  expect(await peer.head(actorId)).toBe(await again.head(actorId));
  expect(await peer.head(actorId)).toBeGreaterThan(head);
  const ids = ["1", "2", "3", "4", "5", "6", "after"];
  expect(await again.rowIds()).toEqual(ids);
  expect(await peer.rowIds()).toEqual(ids);
});

test("a replica without peers restarts as a new actor, keeps its rows and later syncs its lost versions", async () => {
  const peer = await startHost("peer-2", {});
  const { actorId, head } = await writeAndLose("alone", peer);

  // Like a seed node, this replica has no bootstrap peers.
  const waiting = await startHost("alone", { bootId: "second", aloneMs: 500 });
  await expect(waiting.write("early")).rejects.toThrow("503");
  await waiting.waitFor("failed STORE_RENEWED");
  await waiting.stop();

  const renewed = await startHost("alone", { bootId: "second", bootstrap: [peer.gossip] });
  expect(renewed.actorId).not.toBe(actorId);
  // Sync sends the newest version first, so wait for each of the lost rows.
  for (const id of ["4", "5", "6"]) await renewed.rowOf(id);
  await renewed.write("after");
  await peer.rowOf("after");
  expect(await peer.head(actorId)).toBe(head);
  expect(await renewed.head(actorId)).toBe(head);
  const ids = ["1", "2", "3", "4", "5", "6", "after"];
  expect(await renewed.rowIds()).toEqual(ids);
  expect(await peer.rowIds()).toEqual(ids);
});

type Host = Awaited<ReturnType<typeof startHost>>;

/**
 * Writes six rows and replicates them to `peer`. The database `name` keeps only the first three.
 */
async function writeAndLose(name: string, peer: Host): Promise<{ actorId: string; head: number }> {
  const source = `${name}-before`;
  const host = await startHost(source, { bootId: "first", bootstrap: [peer.gossip] });
  await host.waitFor("synced");
  for (const id of ["1", "2", "3"]) await host.write(id);
  const { size } = statSync(`${pathOf(source)}-wal`);
  for (const id of ["4", "5", "6"]) await host.write(id);
  for (const suffix of ["", "-wal", ".run"]) {
    copyFileSync(`${pathOf(source)}${suffix}`, `${pathOf(name)}${suffix}`);
  }
  truncateSync(`${pathOf(name)}-wal`, size);
  for (const id of ["1", "2", "3", "4", "5", "6"]) await peer.rowOf(id);
  await host.stop();
  return { actorId: host.actorId, head: await peer.head(host.actorId) };
}

async function startHost(
  node: string,
  options: {
    readonly bootId?: string;
    readonly bootstrap?: readonly string[];
    readonly aloneMs?: number;
  },
) {
  const path = pathOf(node);
  const nodeId = node.replace("-before", "");
  const { bootId = "only", bootstrap = [], aloneMs = 60_000 } = options;
  const store = await startStore({
    path,
    bootId,
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    nodeId,
    schemaFiles,
  });
  const { record, waitFor } = createEventLog();
  const replica = await startReplica({
    db: dbSection.parse({ path }),
    gossip: gossipSection.parse({ addr: "127.0.0.1:0", bootstrap, preset: "lan", plaintext: true }),
    api: apiSection.parse({ addr: "127.0.0.1:0" }),
    perf: perfSection.parse({}),
    identity: replicaSection.parse({ node: nodeId, region: "here" }),
    kind: "worker",
    storePort: store.connect(),
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    log: createLogger({
      level: "info",
      nowMs: () => 0,
      write: (line) => record((JSON.parse(line) as { event: string }).event),
    }),
    metrics: MetricSlots.allocate(REPLICA_METRICS, 1).writer(0),
    recovery: { aloneMs, calmMs: 50, silentMs: 20_000, retryMs: 100 },
    events: {
      rtt: () => undefined,
      host: () => undefined,
      synced: () => record("synced"),
      storeFault: () => undefined,
      isolation: () => undefined,
      failed: (error) => record(`failed ${"code" in error ? String(error.code) : error.message}`),
    },
  });
  await replica.listen();
  const client = await StoreClient.connect(store.connect());
  let isStopped = false;
  const stop = async (): Promise<void> => {
    if (isStopped) return;
    isStopped = true;
    await replica.stop({ leave: true });
    client.close();
    await store.close();
  };
  closers.push(stop);
  return {
    actorId: replica.actorId,
    gossip: replica.gossipAddress,
    waitFor,
    stop,
    /** Returns the head as stored. The in-memory bookkeeping lags slightly. */
    head: async (actorId: string): Promise<number> => {
      const fresh = await StoreClient.connect(store.connect());
      fresh.close();
      return fresh.bookkeeping.get(actorId)?.head ?? 0;
    },
    /**
     * Waits until the `nodes` row has the current gossip address. That is the last automatic write.
     */
    ownNode: () => ownNode(client, replica.gossipAddress),
    write: async (id: string): Promise<void> => {
      const answer = await fetch(`http://${replica.apiAddress}/v1/transactions`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify([["INSERT INTO t (id, v) VALUES (?, 'x')", [id]]]),
      });
      if (!answer.ok) throw new Error(`${answer.status}: ${await answer.text()}`);
    },
    rowOf: (id: string) => rowOf(client, id),
    rowIds: () => rowIds(client),
  };
}

/** Waits until table `t` has the row `id`. */
async function rowOf(client: StoreClient, id: string): Promise<void> {
  for await (const event of client.changes({ from: null, tables: ["t"] })) {
    if (event.kind === "rows" && event.rows.some(({ key }) => key[0] === id)) return;
  }
}

async function ownNode(client: StoreClient, address: string): Promise<void> {
  for await (const event of client.changes({ from: null, tables: ["nodes"] })) {
    if (event.kind !== "rows") continue;
    if (event.rows.some(({ row }) => row?.["address"] === address)) return;
  }
}

async function rowIds(client: StoreClient): Promise<string[]> {
  const ids: string[] = [];
  for await (const event of client.changes({ from: null, tables: ["t"] })) {
    if (event.kind === "caughtUp") break;
    if (event.kind === "rows") ids.push(...event.rows.map(({ key }) => String(key[0])));
  }
  return ids.toSorted();
}

function createEventLog() {
  const events: string[] = [];
  const waiting = new Set<() => void>();
  return {
    record: (event: string): void => {
      events.push(event);
      for (const look of waiting) look();
    },
    waitFor: (event: string): Promise<void> =>
      new Promise((resolve) => {
        const look = (): void => {
          if (!events.includes(event)) return;
          waiting.delete(look);
          resolve();
        };
        waiting.add(look);
        look();
      }),
  };
}

function pathOf(node: string): string {
  return join(folder, `${node}.db`);
}

const schemaFolder = new URL("schema/", import.meta.url);
const schemaFiles = [
  ...readdirSync(schemaFolder)
    .filter((name) => name.endsWith(".sql"))
    .map((name) => ({ name, text: readFileSync(new URL(name, schemaFolder), "utf8") })),
  { name: "t.sql", text: "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, v TEXT);" },
];
