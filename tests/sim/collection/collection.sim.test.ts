/** The guarantees of automatic tombstone collection, each on the model and on real cr-sqlite. */
import assert from "node:assert/strict";
import { onTestFinished, test } from "vitest";
import { IS_FULL } from "../../support/rounds.ts";
import {
  COLLECTED_MS,
  CollectingCluster,
  insert,
  remove,
  RETENTION_MS,
  update,
  type Host,
} from "./cluster-fixture.ts";
import { modelDisks, sqliteDisks } from "./disks-fixture.ts";

type Hosts = readonly [Host, Host, Host, Host];
const YEAR_MS = 365 * 86_400_000;

function onBothStores(
  title: string,
  body: (cluster: CollectingCluster) => void | Promise<void>,
  usualStore?: "model" | "cr-sqlite",
): void {
  for (const [name, createDisks] of [
    ["model", modelDisks],
    ["cr-sqlite", sqliteDisks],
  ] as const) {
    test.runIf(IS_FULL || (usualStore ?? name) === name)(`${title} (${name})`, async () => {
      const disks = createDisks();
      onTestFinished(() => disks.remove());
      await body(new CollectingCluster(disks));
    });
  }
}

/**
 * Runs a test on four hosts that have the rows `kept` and `doomed`, once with rows that were inserted
 * before collection started and once with later ones. Only the full suite runs each on both stores.
 */
function withFourHosts(
  title: string,
  body: (cluster: CollectingCluster, hosts: Hosts) => void | Promise<void>,
): void {
  for (const isEarly of [true, false]) {
    onBothStores(
      `${title}, for rows from ${isEarly ? "before" : "after"} the start`,
      (cluster) => {
        const hosts = [cluster.add(), cluster.add(), cluster.add(), cluster.add()] as const;
        const hasStarted = (): boolean => hosts.every(({ status }) => status.epoch > 0);
        if (!isEarly) cluster.until("collection has started", hasStarted);
        hosts[3].write(insert("kept"), insert("doomed"));
        cluster.until("the rows have spread", () =>
          hosts.every(({ disk }) => disk.rows().size === 2),
        );
        cluster.until("collection has started", hasStarted);
        return body(cluster, hosts);
      },
      isEarly ? "model" : "cr-sqlite",
    );
  }
}

/** Deletes `doomed` and waits until the given hosts have dropped its tombstone. */
function deleteAndCollect(cluster: CollectingCluster, hosts: readonly [Host, ...Host[]]): void {
  hosts[0].write(remove("doomed"));
  cluster.run(1_000);
  cluster.until("the tombstone is purged", () =>
    hosts.every(({ disk }) => disk.tombstones() === 0),
  );
}

withFourHosts(
  "connected hosts purge a tombstone after the retention, without a repair",
  (cluster, hosts) => {
    hosts[0].write(remove("doomed"));
    cluster.run(RETENTION_MS - 100);
    assert.deepEqual(
      hosts.map(({ disk }) => disk.tombstones()),
      [1, 1, 1, 1],
    );
    cluster.run(RETENTION_MS);
    assert.deepEqual(
      hosts.map(({ disk }) => disk.tombstones()),
      [0, 0, 0, 0],
    );
    assert.deepEqual(cluster.converge(), { kept: "1,1" });
    assert.ok(hosts.every(({ hasRepaired }) => !hasRepaired));
  },
);

withFourHosts(
  "a stale host keeps its inserts and its updates of live rows, and drops the rest",
  (cluster, [one, two, three, stale]) => {
    cluster.isolate(stale);
    stale.write(update("doomed", { a: "late", b: "late" }));
    stale.write(update("kept", { a: "late" }), insert("unsent", { a: "new" }));
    stale.write(update("unsent", { a: "newer", b: "newer" }));
    deleteAndCollect(cluster, [one, two, three]);
    cluster.isolate();
    // This update is broadcast before the host can notice that it is stale.
    stale.write(update("doomed", { a: "later" }));
    cluster.until("the host is repaired", () => {
      assert.ok(stale.disk.rows().has("kept") && stale.disk.rows().has("unsent"));
      return stale.hasRepaired;
    });
    assert.deepEqual(cluster.converge(), { kept: "late,1", unsent: "newer,newer" });
  },
);

withFourHosts(
  "a stale host's broadcasts do not bring back a row while it cannot sync",
  (cluster, [one, two, three, stale]) => {
    cluster.isolate(stale);
    deleteAndCollect(cluster, [one, two, three]);
    cluster.network.faults = { ...cluster.network.faults, streamBreak: 1 };
    cluster.isolate();
    cluster.until("the host has rejoined", () => stale.driver?.core.swim.peers.length === 3);
    stale.write(update("doomed", { a: "late", b: "late" }));
    stale.write(insert("control", { a: "1" }), update("doomed", { a: "later" }));
    cluster.until("the broadcasts were rejected", () => (one.driver?.core.stats.refused ?? 0) >= 2);
    cluster.network.faults = { ...cluster.network.faults, streamBreak: 0 };
    assert.deepEqual(cluster.converge(), { kept: "1,1", control: "1," });
  },
);

for (const identity of ["its own", "a new", "a renewed"] as const) {
  withFourHosts(
    `an old backup that is restored under ${identity} ID keeps only its unsent inserts`,
    async (cluster, [one, two, three, host]) => {
      cluster.isolate(host);
      host.write(update("doomed", { a: "late", b: "late" }), insert("unsent"));
      const [restore, actorId] = [host.disk.backUp(), host.driver?.core.swim.self.id ?? ""];
      host.stop();
      deleteAndCollect(cluster, [one, two, three]);
      host.replace(await restore(identity === "a new" ? cluster.newActorId() : actorId));
      if (identity !== "a renewed") cluster.isolate();
      host.start();
      if (identity === "a renewed") {
        cluster.until(
          "the ID is renewed",
          () => (host.driver?.core.swim.self.id ?? actorId) !== actorId,
        );
        cluster.isolate();
      }
      assert.deepEqual(cluster.converge(), { kept: "1,1", unsent: "1,1" });
    },
  );
}

for (const isRenewed of [false, true]) {
  withFourHosts(
    `a new host that synced from a ${isRenewed ? "renewed" : "plain"} stale peer does not spread its deleted rows`,
    (cluster, [one, two, three, stale]) => {
      cluster.isolate(stale);
      stale.write(update("doomed", { a: "late", b: "late" }), insert("unsent"));
      stale.stop();
      deleteAndCollect(cluster, [one, two, three]);
      if (isRenewed) stale.replace(stale.disk.renewed());
      const fresh = cluster.add();
      cluster.isolate(stale, fresh);
      stale.start();
      cluster.until(
        "the new host has the stale rows",
        () => fresh.disk.rows().get("doomed") === "late,late",
      );
      cluster.isolate(stale);
      cluster.until("the new host is repaired", () => fresh.hasRepaired);
      assert.equal(cluster.converge([one, two, three, fresh])["doomed"], undefined);
      cluster.isolate();
      assert.deepEqual(cluster.converge(), { kept: "1,1", unsent: "1,1" });
    },
  );
}

withFourHosts(
  "a key can be used again while only some hosts have dropped its tombstone",
  (cluster, [one, two, three, holder]) => {
    one.write(insert("reused"));
    one.write(remove("reused"));
    cluster.until("the tombstone has spread", () => holder.disk.tombstones() === 1);
    holder.stop();
    deleteAndCollect(cluster, [one, two, three]);
    two.write(insert("reused", { a: "again" }));
    holder.start();
    assert.deepEqual(cluster.converge(), { kept: "1,1", reused: "again," });
  },
);

withFourHosts(
  "an unsent insert survives the tombstone of an earlier row with its key on another stale host",
  (cluster, [one, two, holder, stale]) => {
    cluster.isolate(stale);
    stale.write(insert("reused", { a: "unsent" }));
    stale.stop();
    one.write(insert("reused", { b: "old" }));
    one.write(remove("reused"));
    cluster.until("the tombstone has spread", () => holder.disk.tombstones() === 1);
    holder.stop();
    deleteAndCollect(cluster, [one, two]);
    // The holder has not purged anything when it receives the insert.
    holder.options.retentionMs = 0;
    cluster.isolate();
    stale.start();
    cluster.until("the insert has arrived", () => one.disk.rows().has("reused"));
    holder.start();
    assert.deepEqual(cluster.converge(), { kept: "1,1", reused: "unsent," });
  },
);

withFourHosts(
  "a delete wins when another stale host has already published the row",
  (cluster, [one, two, first, second]) => {
    cluster.isolate(first, second);
    first.write(insert("shared"), insert("updated"));
    cluster.until("the second host has the rows", () => second.disk.rows().has("shared"));
    first.stop();
    second.write(remove("shared"), update("updated", { a: "second" }));
    second.stop();
    deleteAndCollect(cluster, [one, two]);
    cluster.isolate();
    first.start();
    cluster.until("the rows were published", () => one.disk.rows().has("shared"));
    second.start();
    assert.deepEqual(cluster.converge(), { kept: "1,1", updated: "second,1" });
  },
);

withFourHosts(
  "two halves of a cluster that both collected during a partition repair each other",
  (cluster, [one, two, three, four]) => {
    cluster.isolate(one, two);
    one.write(insert("left"), update("kept", { a: "left" }));
    three.write(insert("right"), remove("kept"), update("doomed", { a: "right" }));
    deleteAndCollect(cluster, [one, two]);
    cluster.until(
      "the other half has purged",
      () => four.disk.tombstones() + three.disk.tombstones() === 0,
    );
    cluster.isolate();
    assert.deepEqual(cluster.converge(), { left: "1,1", right: "1,1" });
  },
);

withFourHosts(
  "a row that one half of a split cluster has deleted does not return when the other half has accepted it as unsent",
  (cluster, [one, two, three, mover]) => {
    const other = cluster.add();
    cluster.converge();
    cluster.isolate(one, two, mover);
    mover.write(insert("moved"), insert("survivor"));
    cluster.until("the rows have spread", () => one.disk.rows().has("moved"));
    mover.stop();
    one.write(remove("moved"));
    three.write(insert("right"));
    cluster.run(8 * RETENTION_MS);
    assert.equal(one.disk.tombstones(), 0);
    cluster.isolate(one, two);
    mover.start();
    cluster.until("the row was accepted", () =>
      [three, other].every(({ disk }) => disk.rows().has("moved")),
    );
    // Only hosts that have received the row from its writer are left.
    mover.stop();
    cluster.isolate();
    three.write(update("moved", { a: "late" }));
    assert.deepEqual(cluster.converge(), {
      kept: "1,1",
      doomed: "1,1",
      survivor: "1,1",
      right: "1,1",
    });
  },
);

withFourHosts(
  "an audit reports a row whose delete was collected before its insert arrived",
  (cluster, [one, two, writer, deleter]) => {
    cluster.isolate(writer, deleter);
    writer.write(insert("late"));
    cluster.until("the row has spread", () => deleter.disk.rows().has("late"));
    for (const host of [writer, deleter]) host.stop();
    cluster.run(COLLECTED_MS);
    // Without sync, only the broadcast of the delete reaches the other hosts.
    cluster.network.faults = { ...cluster.network.faults, streamBreak: 1 };
    cluster.isolate();
    deleter.start();
    cluster.until("the host has rejoined", () => deleter.driver?.core.swim.peers.length === 2);
    deleter.write(remove("late"));
    cluster.until("the delete has arrived", () => one.disk.tombstones() === 1);
    deleter.stop();
    cluster.network.faults = { ...cluster.network.faults, streamBreak: 0 };
    deleteAndCollect(cluster, [one, two]);
    writer.start();
    cluster.until("the insert has arrived", () => one.disk.rows().has("late"));
    deleter.start();
    assert.deepEqual(cluster.converge(), { kept: "1,1" });
    assert.ok(cluster.hosts.some(({ events }) => events.some(({ kind }) => kind === "auditEnded")));
  },
);

onBothStores("clocks that are years ahead or behind do not shorten the retention", (cluster) => {
  const [ahead, behind] = [
    cluster.add({ skewMs: 5 * YEAR_MS }),
    cluster.add({ skewMs: -5 * YEAR_MS }),
  ];
  const away = cluster.add();
  behind.write(insert("kept"), insert("doomed"));
  cluster.converge();
  away.stop();
  behind.write(remove("doomed"));
  cluster.run(RETENTION_MS - 100);
  assert.deepEqual([ahead.disk.tombstones(), behind.disk.tombstones()], [1, 1]);
  cluster.run(COLLECTED_MS);
  assert.deepEqual([ahead.disk.tombstones(), behind.disk.tombstones()], [0, 0]);
  away.options.skewMs = 9 * YEAR_MS;
  away.start();
  assert.deepEqual(cluster.converge(), { kept: "1,1" });
});

withFourHosts(
  "an isolated host does not collect, so the majority needs no repair",
  (cluster, [lone, two, three, four]) => {
    cluster.run(RETENTION_MS);
    cluster.isolate(lone);
    cluster.until("the host has noticed", () => lone.status.state === "paused");
    lone.write(remove("doomed"));
    cluster.run(2 * RETENTION_MS);
    assert.deepEqual([lone.status.state, lone.disk.tombstones()], ["paused", 1]);
    cluster.isolate();
    assert.deepEqual(cluster.converge(), { kept: "1,1" });
    assert.ok([two, three, four].every(({ hasRepaired }) => !hasRepaired));
  },
);

onBothStores(
  "collection waits for an older host, and starts on request once it is upgraded",
  (cluster) => {
    const [one, two, old] = [cluster.add(), cluster.add(), cluster.add({ isLegacy: true })];
    old.write(insert("doomed"));
    old.write(remove("doomed"));
    cluster.run(COLLECTED_MS);
    assert.deepEqual([one.status.state, two.status.state], ["off", "off"]);
    two.driver?.put({ kind: "collection", input: { kind: "enable" } });
    cluster.run(COLLECTED_MS);
    const { state, epoch, blockers } = two.status;
    assert.deepEqual([state, epoch, one.disk.tombstones()], ["waiting", 0, 1]);
    assert.deepEqual(
      blockers.map(({ address, reason }) => [address, reason]),
      [[old.address, "unsupported"]],
    );
    old.stop();
    old.options.isLegacy = false;
    old.start();
    cluster.until("all hosts have purged", () =>
      cluster.hosts.every(({ disk }) => disk.tombstones() === 0),
    );
  },
);

onBothStores(
  "hosts that reach each other, but not one host's bootstrap peer, do not start collection",
  (cluster) => {
    const [leader, unreachable] = [cluster.add(), cluster.add({ isLegacy: true })];
    cluster.isolate(unreachable);
    const joiner = cluster.add();
    cluster.run(COLLECTED_MS);
    assert.deepEqual(blockersOf(joiner), [0, [unreachable.address, "unreached"]]);
    assert.deepEqual(blockersOf(leader), [0, [joiner.address, "joining"]]);
    cluster.isolate();
    cluster.until("both hosts know that the cluster is not new", () =>
      [leader, joiner].every(({ status }) => status.state === "off"),
    );
  },
  "model",
);

onBothStores(
  "a new cluster starts collection once its last bootstrap peer is reachable",
  (cluster) => {
    const [leader, late] = [cluster.add(), cluster.add()];
    cluster.isolate(late);
    cluster.add();
    cluster.run(COLLECTED_MS);
    assert.equal(leader.status.epoch, 0);
    cluster.isolate();
    cluster.until("collection has started", () => leader.status.epoch > 0);
  },
  "model",
);

onBothStores(
  "a host whose bootstrap name does not resolve starts collection only on request",
  (cluster) => {
    const host = cluster.add({ hasUnresolved: true });
    cluster.run(COLLECTED_MS);
    assert.deepEqual(blockersOf(host), [0, ["", "unresolved"]]);
    host.driver?.put({ kind: "collection", input: { kind: "enable" } });
    cluster.until("collection has started", () => host.status.epoch > 0);
  },
  "model",
);

/** Returns a host's epoch, followed by the address and reason of each blocker. */
function blockersOf({ status }: Host): unknown[] {
  return [status.epoch, ...status.blockers.map(({ address, reason }) => [address, reason])];
}

onBothStores(
  "a host that has collected by itself does not start collection in a cluster with an older host",
  (cluster) => {
    const lone = cluster.add();
    lone.write(insert("lone"));
    cluster.run(COLLECTED_MS);
    cluster.isolate(lone);
    const [one, two, old] = [cluster.add(), cluster.add(), cluster.add({ isLegacy: true })];
    cluster.run(COLLECTED_MS);
    cluster.isolate();
    cluster.until("the host is ignored", () => one.events[0]?.kind === "peerIgnored");
    old.write(insert("old"));
    cluster.run(COLLECTED_MS);
    assert.deepEqual([one.status.epoch, two.status.epoch], [0, 0]);
    assert.deepEqual(cluster.converge([one, two, old]), { old: "1,1" });
    old.stop();
    old.options.isLegacy = false;
    old.start();
    assert.deepEqual(cluster.converge(), { lone: "1,1", old: "1,1" });
  },
);

onBothStores("a host with the retention 0 keeps a new cluster from collecting", (cluster) => {
  const [one] = [cluster.add(), cluster.add({ retentionMs: 0 })];
  cluster.run(COLLECTED_MS);
  assert.deepEqual([one.status.epoch, one.status.blockers[0]?.reason], [0, "off"]);
});

withFourHosts(
  "a cluster that collects replicates nothing with an older host",
  (cluster, [one, two, three, old]) => {
    old.stop();
    deleteAndCollect(cluster, [one, two, three]);
    old.options.isLegacy = true;
    old.start();
    const isRejection = ({ kind }: Host["events"][number]): boolean => kind === "peerRejected";
    cluster.until("every host has rejected it", () =>
      [one, two, three].every(({ events }) => events.some(isRejection)),
    );
    old.write(update("doomed", { a: "late" }));
    old.write(update("kept", { a: "late" }));
    one.write(insert("recent"));
    cluster.run(COLLECTED_MS);
    assert.deepEqual(cluster.converge([one, two, three]), { kept: "1,1", recent: "1,1" });
    assert.equal(old.disk.rows().has("recent"), false);
    // A new host may sync from the older one before it learns that collection has started.
    const rows = cluster.converge([one, cluster.add()]);
    assert.deepEqual(Object.keys(rows).toSorted(), ["kept", "recent"]);
  },
);

withFourHosts(
  "a retired replica ID is forgotten, and its old rows are not readmitted",
  async (cluster, [one, two, three, writer]) => {
    cluster.retiredMax = 0;
    const [restore, writerId] = [three.disk.backUp(), writer.driver?.core.swim.self.id ?? ""];
    writer.stop();
    for (const host of [one, two, three]) {
      host.stop();
      host.start();
    }
    one.write(remove("kept"), remove("doomed"));
    one.write(insert("recent"));
    const knows = ({ driver }: Host): boolean => driver?.core.bookkeeping.knows(writerId) ?? true;
    cluster.until("the ID is forgotten", () => ![one, two, three].some(knows));
    three.stop();
    three.replace(await restore(cluster.newActorId()));
    three.start();
    writer.start();
    assert.deepEqual(cluster.converge(), { recent: "1,1" });
    writer.write(insert("returned"));
    const fresh = cluster.add();
    fresh.write(insert("fresh"));
    assert.deepEqual(cluster.converge(), { recent: "1,1", returned: "1,1", fresh: "1,1" });
  },
);

/** Returns two members that have forgotten a writer, whose only row one of them has deleted. */
function forgetWriter(cluster: CollectingCluster): readonly [Host, Host] {
  const [one, two, retired] = [cluster.add(), cluster.add(), cluster.add()];
  cluster.until("collection has started", () => retired.status.epoch > 0);
  retired.write(insert("doomed"));
  cluster.converge();
  const retiredId = retired.driver?.core.swim.self.id ?? "";
  retired.stop();
  one.write(remove("doomed"));
  const knows = ({ driver }: Host): boolean => driver?.core.bookkeeping.knows(retiredId) ?? true;
  cluster.until("the ID is forgotten", () => ![one, two].some(knows));
  return [one, two];
}

for (const aloneMs of [RETENTION_MS / 2, 12 * RETENTION_MS]) {
  onBothStores(
    `a host that ran alone for ${aloneMs} ms keeps its rows in a cluster that has forgotten IDs`,
    (cluster) => {
      cluster.retiredMax = 0;
      const [one, two] = forgetWriter(cluster);
      for (const host of [one, two]) host.stop();
      const lone = cluster.add({ isStandalone: true });
      lone.write(insert("lone"));
      cluster.run(aloneMs);
      lone.write(insert("recent"));
      lone.stop();
      lone.options.isStandalone = false;
      for (const host of [one, two, lone]) host.start();
      assert.deepEqual(cluster.converge(), { lone: "1,1", recent: "1,1" });
    },
  );
}

onBothStores(
  "members keep a row whose first writer they have forgotten when a standalone host joins",
  (cluster) => {
    cluster.retiredMax = 0;
    const [one, two] = [cluster.add(), cluster.add()];
    cluster.until("collection has started", () => two.status.epoch > 0);
    one.write(insert("republished"));
    cluster.converge();
    const formerId = one.driver?.core.swim.self.id ?? "";
    one.stop();
    one.replace(one.disk.renewed());
    one.start();
    const knows = ({ driver }: Host): boolean => driver?.core.bookkeeping.knows(formerId) ?? true;
    cluster.until("the ID is forgotten", () => ![one, two].some(knows));
    for (const host of [one, two]) host.stop();
    const lone = cluster.add({ isStandalone: true });
    cluster.run(10 * RETENTION_MS);
    lone.write(insert("lone"));
    cluster.run(COLLECTED_MS);
    lone.stop();
    lone.options.isStandalone = false;
    for (const host of [one, two, lone]) host.start();
    assert.deepEqual(cluster.converge(), { republished: "1,1", lone: "1,1" });
  },
);

onBothStores(
  "a new host keeps its first rows in a busy cluster that has forgotten IDs",
  (cluster) => {
    cluster.retiredMax = 0;
    const [one, two] = forgetWriter(cluster);
    // The new host receives a broadcast before its first handshake.
    cluster.network.faults = { ...cluster.network.faults, streamBreak: 1 };
    const fresh = cluster.add();
    fresh.write(insert("fresh"));
    cluster.until("the host has joined", () => one.driver?.core.swim.peers.length === 2);
    one.write(insert("busy"));
    cluster.until("the broadcast has arrived", () => fresh.disk.rows().has("busy"));
    cluster.network.faults = { ...cluster.network.faults, streamBreak: 0 };
    assert.deepEqual(cluster.converge([one, two, fresh]), { fresh: "1,1", busy: "1,1" });
  },
);

onBothStores(
  "all members follow a host that starts collection after an older host has left",
  (cluster) => {
    const [one, two, old] = [cluster.add(), cluster.add(), cluster.add({ isLegacy: true })];
    cluster.run(COLLECTED_MS);
    old.stop();
    one.driver?.put({ kind: "collection", input: { kind: "enable" } });
    cluster.until("the older host is down", () => two.driver?.core.swim.peers.length === 1);
    one.stop();
    one.start();
    cluster.until("both hosts collect", () => one.status.epoch > 0 && two.status.epoch > 0);
    assert.ok(two.events.every(({ kind }) => kind !== "peerIgnored"));
  },
);
