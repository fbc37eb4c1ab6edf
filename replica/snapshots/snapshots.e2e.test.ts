/** Tests the transfer of snapshots between real replicas on loopback. */
import { existsSync, writeFileSync } from "node:fs";
import { afterEach, expect, test } from "vitest";
import { pathOf, removeHosts, startHost, type Host } from "../replica-fixture.ts";

afterEach(removeHosts);

const OFFERING = { snapshots: { min_database_bytes: 0, sends_max: 1 } };
/** With the rows of `startSource`, a transfer takes seconds. */
const SLOW = { ...OFFERING, uplink: { bytes_per_second: 65_536 } };
const PATIENT = { timeout: 60_000 };

test("new hosts share one source's slot, and keep the writes that they have accepted meanwhile", async () => {
  const source = await startSource(OFFERING);
  const names = ["a", "b", "c"];
  const options = { bootstrap: [source.gossip] };
  const hosts = await Promise.all(
    names.map(async (name) => {
      const empty = await startHost(name, options);
      await empty.write(name);
      await empty.waitFor("staged");
      expect(empty.events).not.toContain("synced");
      await empty.stop({ leave: false });
      const host = await startHost(name, { ...options, address: empty.gossip });
      await host.waitFor("synced");
      expect([host.actorId, host.events.includes("snapshot-installed")]).toEqual([
        empty.actorId,
        true,
      ]);
      return host;
    }),
  );
  for (const host of [source, ...hosts])
    await expect.poll(host.rowIds, PATIENT).toEqual([...names, "large"]);
  await source.stop();
  expect(existsSync(`${pathOf("source")}.snapshot`)).toBe(false);
});

test("a source with one slot keeps a second host waiting, and still replicates", async () => {
  const source = await startSource(SLOW, 2_000_000);
  const first = await startHost("first", { bootstrap: [source.gossip] });
  await expect.poll(() => stepOf(first), PATIENT).toBe("receiving");
  const second = await startHost("second", { bootstrap: [source.gossip] });
  await second.waitFor("snapshot-started");
  await source.write("live");
  await Promise.all([first.rowOf("live"), second.rowOf("live")]);
  expect([stepOf(first), stepOf(second)]).toEqual(["receiving", "waiting"]);
  await first.stop();
  await expect.poll(() => stepOf(second), PATIENT).toBe("receiving");
});

test("a restarted host fetches a snapshot although its source contacts it before it has joined", async () => {
  const source = await startSource(SLOW);
  const bootstrap = [source.gossip];
  const first = await startHost("new", { bootstrap });
  await first.waitFor("snapshot-started");
  await first.stop({ leave: false });
  const from = source.events.length;
  // The source announces itself to the address before it declares the member down.
  const hasContacted = () => source.events.includes("member-down", from);
  const host = await startHost("new", {
    bootstrap,
    address: first.gossip,
    beforeJoin: (replica) =>
      expect.poll(() => hasContacted() || replica.completeness.isComplete, PATIENT).toBe(true),
  });
  await Promise.race([host.waitFor("snapshot-started"), host.waitFor("synced")]);
  expect(host.events).toContain("snapshot-started");
});

test("a first host offers a snapshot to the peer that was waiting for it to start", async () => {
  const alone = await startHost("source", {});
  await alone.sql("INSERT INTO t VALUES ('large', randomblob(3000000))");
  await alone.stop();
  let host: Host | undefined;
  await startHost("source", {
    gossip: OFFERING,
    beforeJoin: async ({ gossipAddress }) => {
      host = await startHost("new", { bootstrap: [gossipAddress] });
    },
  });
  await Promise.race([host!.waitFor("snapshot-started"), host!.waitFor("synced")]);
  expect(host!.events).toContain("snapshot-started");
});

test("an interrupted transfer continues with another peer, and then with sync", async () => {
  const source = await startSource(SLOW);
  const bootstrap = [source.gossip];
  const noSnapshots = { snapshots: { fetch: false, sends_max: 0 } };
  const synced = await startHost("synced", { bootstrap, gossip: noSnapshots });
  await synced.rowOf("large");
  const other = await startHost("other", {
    bootstrap,
    gossip: { ...SLOW, snapshots: { ...OFFERING.snapshots, fetch: false } },
  });
  await other.waitFor("synced");
  const host = await startHost("new", { bootstrap: [source.gossip, other.gossip] });
  const sources = new Map([source, other].map((one) => [one.gossip, one]));
  while (sources.size > 0) {
    const sender = () =>
      stepOf(host) === "receiving" ? sources.get(progressOf(host)?.peer ?? "") : undefined;
    await expect.poll(sender, PATIENT).toBeDefined();
    const { gossip, stop } = sender()!;
    sources.delete(gossip);
    await stop();
  }
  await host.waitFor("synced");
  expect(host.events.filter((event) => /^snapshot-(?:failed|abandoned)/.test(event))).toEqual([
    "snapshot-failed",
    "snapshot-failed",
    "snapshot-abandoned",
  ]);
  expect([await host.rowIds(), existsSync(`${pathOf("new")}.join`)]).toEqual([["large"], false]);
});

test("a transfer that the only source interrupts by rejoining the cluster is retried with that source", async () => {
  const source = await startSource(SLOW);
  const host = await startHost("new", { bootstrap: [source.gossip] });
  await expect.poll(() => stepOf(host), PATIENT).toBe("receiving");
  await source.rejoin();
  await Promise.race([host.waitFor("staged"), host.waitFor("snapshot-abandoned")]);
  expect(host.events.filter((event) => /^snapshot-(?!progress)/.test(event))).toEqual([
    "snapshot-started",
    "snapshot-failed",
    "snapshot-received",
  ]);
});

test("a host that cannot store the snapshot uses sync", async () => {
  const source = await startSource(OFFERING);
  const host = await startHost("new", {
    bootstrap: [source.gossip],
    beforeJoin: () => writeFileSync(`${pathOf("new")}.join`, ""),
  });
  await host.waitFor("synced");
  expect([await host.rowIds(), host.events.includes("snapshot-abandoned")]).toEqual([
    ["large"],
    true,
  ]);
});

test("a source with a table that the new host lacks declines, and the host uses sync", async () => {
  const source = await startSource(OFFERING, 10, "CREATE TABLE u (id TEXT NOT NULL PRIMARY KEY);");
  const host = await startHost("new", { bootstrap: [source.gossip] });
  await host.waitFor("synced");
  expect([await host.rowIds(), source.events.includes("snapshot-not-sent")]).toEqual([
    ["large"],
    true,
  ]);
});

test("empty hosts that start together, and the hosts of a small cluster, request no snapshot", async () => {
  const first = await startHost("first", { gossip: OFFERING });
  const second = await startHost("second", { bootstrap: [first.gossip] });
  await second.waitFor("synced");
  await first.stop();
  const third = await startHost("third", { bootstrap: [second.gossip] });
  await third.waitFor("synced");
  const events = [first, second, third].flatMap((host) => host.events);
  expect(events.filter((event) => event.startsWith("snapshot-"))).toEqual([]);
});

/** Starts a host that has met a peer, with a row of `bytes` that cannot be compressed. */
async function startSource(gossip: object, bytes = 300_000, schema = ""): Promise<Host> {
  const first = await startHost("source", { schema });
  await first.sql(`INSERT INTO t VALUES ('large', randomblob(${bytes}))`);
  const seed = await startHost("seed", { bootstrap: [first.gossip], schema });
  await Promise.all([
    seed.rowOf("large"),
    expect.poll(() => hasCaughtUp(first), PATIENT).toBe(true),
  ]);
  await seed.stop();
  await first.stop();
  return startHost("source", { gossip, schema, address: first.gossip });
}

async function hasCaughtUp({ replica }: Host): Promise<boolean> {
  return !(await replica.store.snapshotFacts()).isReplaceable;
}

function progressOf({ replica }: Host) {
  return (replica.status() as { snapshot: { step: string; peer: string | null } | null }).snapshot;
}

function stepOf(host: Host): string | undefined {
  return progressOf(host)?.step;
}
