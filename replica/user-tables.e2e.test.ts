/**
 * Tests a user table that has the same name as one of Patina's, in clusters of real replicas and
 * with a Corrosion node. The Corrosion node is simulated by a replica that has only the user's
 * schema and identifies itself as Corrosion over QUIC.
 */
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { afterAll, afterEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { IS_FULL } from "#tests/support/rounds.ts";
import { apiSection, dbSection, gossipSection, perfSection, replicaSection } from "./config.ts";
import { readSchemaFolder } from "./database/schema-folder.ts";
import { startStore } from "./store/thread/store-thread.ts";
import { REPLICA_METRICS } from "./metrics.ts";
import { startReplica, type Replica } from "./replica.ts";
import { SettingsSchema } from "#model/settings/settings-schema.ts";
import { serviceHandlers } from "#proxy/control/handlers-fixture.ts";
import { createObjectBackend } from "#proxy/control/apps/objects/object-backend.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-user-tables-"));
const closers: (() => Promise<void>)[] = [];

afterAll(() => rmSync(folder, { recursive: true, force: true }));
afterEach(async () => {
  for (const close of closers.splice(0).toReversed()) await close();
});

test("a user table and Patina's table of the same name replicate and stream independently", async () => {
  const first = await startHost("first", {});
  const second = await startHost("second", { bootstrap: [first.gossip] });
  const theirs = await second.lines("subscriptions", "SELECT id, info FROM machines");
  const ours = await second.lines("subscriptions", "SELECT id, state FROM patina_machines");
  const theirKeys = await second.lines("updates/machines");
  const ourKeys = await second.lines("updates/patina_machines");
  const put = { app: "shop", state: "started", services: [] };
  await first.ask("PUT", "machines/one", put);
  await first.transact("INSERT INTO machines (id, info) VALUES ('one', 'mine')");
  await first.transact("UPDATE patina_machines SET state = 'stopped' WHERE id = 'one'");
  expect(await theirs.until('["one","mine"]')).not.toContain("started");
  expect(await ours.until('["one","stopped"]')).not.toContain("mine");
  await first.transact("DELETE FROM machines WHERE id = 'one'");
  expect(await theirKeys.until("delete")).toBe(notices("update", "delete"));
  await first.ask("DELETE", "machines/one");
  expect(await ourKeys.until("delete")).toBe(notices("update", "update", "delete"));
  expect(await second.query("SELECT count(*) FROM patina_machines")).toEqual([[0]]);
});

test.runIf(IS_FULL)(
  "a Corrosion node exchanges the user table under its original name, by broadcast and by sync",
  async () => {
    const replica = await startHost("replica", {});
    await replica.transact("INSERT INTO machines (id, info) VALUES ('early', 'by sync')");
    const node = await startHost("node", { bootstrap: [replica.gossip], isNode: true });
    const [atNode, atReplica] = [
      await node.lines("subscriptions", "SELECT id, info FROM machines"),
      await replica.lines("subscriptions", "SELECT id, info FROM machines"),
    ];
    await atNode.until('["early","by sync"]');
    await node.transact("INSERT INTO machines (id, info) VALUES ('back', 'by broadcast')");
    await atReplica.until('["back","by broadcast"]');
    await replica.transact("INSERT INTO machines (id, info) VALUES ('there', 'by broadcast')");
    await atNode.until('["there","by broadcast"]');
    expect(await replica.query("SELECT count(*) FROM patina_machines")).toEqual([[0]]);
    // A replica that joins through the Corrosion node also gets the rows in the user table.
    const late = await startHost("late", { bootstrap: [node.gossip] });
    const atLate = await late.lines("subscriptions", "SELECT id, info FROM machines");
    for (const id of ["early", "back", "there"]) await atLate.until(`["${id}"`);
    expect(await late.query("SELECT count(*) FROM patina_machines")).toEqual([[0]]);
  },
);

const USERS = {
  name: "users.sql",
  text: "CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, info TEXT NOT NULL DEFAULT '{}');",
};
/** The simulated Corrosion node needs this table, which a replica reads at startup to detect a clone. */
const NODES = {
  name: "nodes.sql",
  text: "CREATE TABLE nodes (id TEXT NOT NULL PRIMARY KEY, address TEXT, actor_id TEXT, updated_at INTEGER);",
};
const OWN = readSchemaFolder(join(import.meta.dirname, "schema")).map(({ name, text }) => ({
  name: basename(name),
  text,
  isOwn: true,
}));

/** Returns the expected `/v1/updates` lines for the row `one`. */
function notices(...kinds: string[]): string {
  return kinds.map((kind) => `{"notify":["${kind}",["one"]]}\n`).join("");
}

async function startHost(
  node: string,
  { bootstrap = [], isNode = false }: { bootstrap?: readonly string[]; isNode?: boolean },
) {
  // Each replica needs its own directory, because subscriptions are stored next to the database.
  const path = join(folder, node, "patina.db");
  mkdirSync(join(folder, node));
  const extensions = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
  const schemaFiles = isNode ? [USERS, NODES] : [...OWN, USERS];
  const store = await startStore({ path, nodeId: node, schemaFiles, ...extensions });
  const replica = await startReplica({
    db: dbSection.parse({ path }),
    gossip: gossipSection.parse({ addr: "127.0.0.1:0", bootstrap, preset: "lan", plaintext: true }),
    api: apiSection.parse({ addr: "127.0.0.1:0", authz: { required: false } }),
    perf: perfSection.parse({}),
    identity: replicaSection.parse({ node, region: "here", publish_node: false }),
    kind: "worker",
    storePort: store.connect(),
    ...extensions,
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    metrics: MetricSlots.allocate(REPLICA_METRICS, 1).writer(0),
    faults: { isCorrosion: isNode },
    events: {
      rtt: () => undefined,
      host: () => undefined,
      synced: () => undefined,
      storeFault: () => undefined,
      isolation: () => undefined,
      failed: () => undefined,
    },
  });
  const objects = createObjectBackend({
    settings: new SettingsSchema({}),
    store: replica.store,
    versions: replica.versions,
    awaitEdges: () => Promise.reject(new Error("this test drains no machine")),
    isProtectedOwner: () => false,
    onCommit: (commit) => replica.committed(commit),
    stamp: () => replica.stamp(),
  });
  await replica.listen(serviceHandlers(objects, {}));
  closers.push(async () => {
    await replica.stop({ leave: true });
    await store.close();
  });
  return new Host(replica);
}

/** An HTTP client for one replica. */
class Host {
  readonly gossip: string;
  readonly #api: string;

  constructor({ gossipAddress, apiAddress }: Replica) {
    this.gossip = gossipAddress;
    this.#api = apiAddress;
  }

  async ask(method: string, path: string, body?: unknown): Promise<Response> {
    const answer = await fetch(`http://${this.#api}/v1/${path}`, {
      method,
      headers: { "content-type": "application/json" },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    });
    if (!answer.ok) throw new Error(`${path}: ${answer.status} ${await answer.text()}`);
    return answer;
  }

  async transact(sql: string): Promise<void> {
    await (await this.ask("POST", "transactions", [sql])).text();
  }

  async query(sql: string): Promise<unknown[]> {
    const text = await (await this.ask("POST", "queries", sql)).text();
    const lines = text
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line) as { row?: [number, unknown] });
    return lines.flatMap(({ row }) => (row === undefined ? [] : [row[1]]));
  }

  /** Opens a stream. `until` waits for `text` to appear and returns everything received so far. */
  async lines(path: string, body?: unknown): Promise<{ until(text: string): Promise<string> }> {
    const { body: stream } = await this.ask("POST", path, body);
    if (stream === null) throw new Error(`${path}: no stream`);
    const reader = stream.pipeThrough(new TextDecoderStream()).getReader();
    closers.push(() => reader.cancel());
    let all = "";
    const until = async (text: string): Promise<string> => {
      while (!all.includes(text)) {
        const { value, done } = await reader.read();
        if (done) throw new Error(`${path} ended: ${all}`);
        all += value;
      }
      return all;
    };
    return { until };
  }
}
