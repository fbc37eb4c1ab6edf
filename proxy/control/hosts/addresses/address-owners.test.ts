/** These tests run the real queries on a database in memory, and simulate which hosts respond. */
import { readFileSync } from "node:fs";
import Database from "better-sqlite3";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { Statement } from "#replica/types.ts";
import { recordOf } from "../enrollment/record-fixture.ts";
import { LeaseBook } from "../uplink/core/leases.ts";
import type { Member } from "../uplink/member/cluster-view.ts";
import { AddressOwners, type Absence } from "./address-owners.ts";
import { AddressStore, LOOKUPS_MAX, PAGE_ROWS } from "./address-store.ts";

const [X, Y] = ["192.0.2.7", "192.0.2.8"];

// Unix times equal monotonic times, unless a test sets the clock.
beforeEach(() => void vi.useFakeTimers({ now: 0, toFake: ["Date", "performance"] }));
afterEach(() => void vi.useRealTimers());
const NEW = { name: "new", ip: X, gossipPort: 8787 };

test.each(["member", "restricted"] as const)(
  "a new host displaces a silent %s host from its IP address, and waits for the edges",
  async (kind) => {
    const cluster = new Cluster().host("old", X, kind);
    cluster.machine("old", "bank", `${X}:80`).machine("old", "bank", `${Y}:80`);
    await cluster.owners.admit(NEW);
    expect(await cluster.lost()).toEqual({ old: [X] });
    expect(cluster.waits).toBe(1);
  },
);

test.each([
  ["[2001:DB8:0::7]:80", "2001:db8::7"],
  ["[2001:0db8:0:0:0:0:0:0007]:80", "2001:db8::7"],
  ["[2001:db8::0.0.0.7]:80", "2001:db8::7"],
  ["[::ffff:192.0.2.7]:80", X],
  ["[::FFFF:c000:207]:80", X],
  ["0300.0.2.7:80", X],
])("a new host displaces the pod that a silent host has published at %s", async (address, ip) => {
  const cluster = new Cluster().host("old", Y).machine("old", "k8s:a", address);
  cluster.host("near", Y).machine("near", "k8s:b", "[2001:db8::70]:80");
  cluster.machine("near", "k8s:b", "192.0.2.70:80");
  await cluster.owners.admit({ ...NEW, ip });
  expect(await cluster.lost()).toEqual({ old: [ip] });
});

test.each<[string, (cluster: Cluster) => unknown, object]>([
  ["responds", (cluster) => cluster.locations.set("old", X), {}],
  ["shares it with a live host", (cluster) => cluster.host("nat", X).locations.set("nat", X), {}],
  ["has another gossip port", () => undefined, { gossipPort: 9000 }],
  ["has no row in nodes", (cluster) => cluster.view.members.delete("old"), {}],
  ["has the same name", () => undefined, { name: "old" }],
])("an earlier host keeps its address if it %s", async (_, prepare, arrival) => {
  const cluster = new Cluster().host("old", X).machine("old", "bank", `${X}:80`);
  prepare(cluster);
  await cluster.owners.admit({ ...NEW, ...arrival });
  expect([await cluster.lost(), cluster.waits]).toEqual([{}, 0]);
});

test("a new host on loopback displaces no host", async () => {
  const cluster = new Cluster().host("old", "127.0.0.1").machine("old", "bank", "127.0.0.1:80");
  await cluster.owners.admit({ ...NEW, ip: "127.0.0.1" });
  expect(await cluster.lost()).toEqual({});
});

test("a successor's arrival deletes the machines of its name and no others", async () => {
  const cluster = new Cluster().host("old", X).host("other", X);
  cluster.machine("old", "bank", `${X}:80`).machine("other", "blog", `${X}:81`);
  await cluster.owners.admit({ ...NEW, name: "old", ip: Y, isSuccessor: true });
  expect(await cluster.store.hostsWithMachinesAt(X)).toEqual(["other"]);
  expect(cluster.waits).toBe(1);
});

test("a repeated arrival deletes no machine of a successor that has started", async () => {
  const cluster = new Cluster().host("w", Y).machine("w", "blog", `${Y}:80`);
  const record = recordOf("w", 1);
  const identity = `patina-host1.${Buffer.from(JSON.stringify(record)).toString("base64url")}.x`;
  cluster.database
    .prepare("INSERT INTO patina_nodes (id, address) VALUES ('actor/a/w', ?)")
    .run(JSON.stringify({ identity }));
  const arrival = { ...NEW, name: "w", ip: Y, isSuccessor: true };
  await cluster.owners.admit({ ...arrival, id: record.id });
  expect(await cluster.store.servicesOf(["w"])).toHaveLength(1);
  await cluster.owners.admit({ ...arrival, id: recordOf("w", 2).id });
  expect(await cluster.store.servicesOf(["w"])).toEqual([]);
});

test("a successor that records its own arrival keeps the machines that it has published", async () => {
  const cluster = new Cluster().host("old", Y);
  cluster.machine("old", "bank", `${X}:80`, 1).machine("old", "blog", `${Y}:80`, 3);
  await cluster.owners.admit({ ...NEW, name: "old", ip: Y, isSuccessor: true }, 2);
  expect(await cluster.store.servicesOf(["old"])).toMatchObject([{ appId: "blog" }]);
});

test("a host regains its own address only by responding there, and then displaces the interim owner", async () => {
  const cluster = new Cluster().host("old", X).machine("old", "bank", `${X}:80`);
  await cluster.owners.admit(NEW);
  cluster.host("new", X).machine("new", "blog", `${X}:80`);
  expect(await cluster.review("old")).toEqual({ old: [X] });
  cluster.locations.set("old", Y);
  expect(await cluster.review("old")).toEqual({ old: [X] });
  cluster.locations.set("old", X);
  expect(await cluster.review("old")).toEqual({ new: [X] });
});

test("a displacement is deleted when the host has no machine at the address", async () => {
  const cluster = new Cluster().host("old", X).machine("old", "bank", `${X}:80`);
  await cluster.owners.admit(NEW);
  await cluster.store.deleteMachines("old");
  expect(await cluster.review("old")).toEqual({});
});

test("a member that moves loses its former address", async () => {
  const cluster = new Cluster().host("new", X).machine("new", "bank", `${X}:80`);
  await cluster.owners.admit({ ...NEW, ip: Y, formerIp: X });
  expect(await cluster.review("new")).toEqual({ new: [X] });
});

test("a member that returns after its displacement was deleted excludes its former address again", async () => {
  const cluster = new Cluster().host("self", Y).machine("self", "bank", `${X}:80`);
  cluster.machine("self", "blog", `${Y}:80`).locations.set("self", Y);
  expect(await cluster.owners.leave([X, "192.0.2.9"])).toEqual([X]);
  expect(await cluster.review("self")).toEqual({ self: [X] });
});

test("a member claims its gossip address only after a peer has reached it there", async () => {
  const cluster = new Cluster().host("old", X).machine("old", "bank", `${X}:80`);
  expect(await cluster.owners.claimGossipAddress(["old"])).toBe(false);
  expect(await cluster.lost()).toEqual({});
  cluster.locations.set("self", X);
  expect(await cluster.owners.claimGossipAddress(["old"])).toBe(true);
  expect(await cluster.lost()).toEqual({ old: [X] });
});

test("in the global cluster, a member displaces the gateway of an earlier edge", async () => {
  const cluster = new Cluster(true).host("old", X);
  cluster.database.exec("INSERT INTO patina_gateways (node_id) VALUES ('old')");
  cluster.locations.set("self", X);
  await cluster.owners.claimGossipAddress(["old"]);
  expect(await cluster.lost()).toEqual({ old: [X] });
  const ids = cluster.database.prepare("SELECT id FROM patina_apps").pluck().all();
  expect(ids).toEqual(["settings/@grant/displaced/global/old"]);
});

test.each([
  ["a member publishes it for another app", "self", "blog", 200, true],
  ["a restricted host that it is assigned to publishes it", "assigned", "blog", 200, true],
  ["a restricted host merely claims it", "claiming", "blog", 200, false],
  ["it is published for the same app", "self", "bank", 200, false],
  ["both hosts have published it while they were running", "self", "blog", 50, false],
])("an absent host's port, if %s", async (_, host, app, updatedAtMs, isLost) => {
  const cluster = new Cluster().host("old", X).machine("old", "bank", "10.0.0.5:80");
  cluster.machine("old", "bank", "10.0.0.5:81").machine(host, app, "10.0.0.5:80", updatedAtMs);
  await cluster.owners.claimServices([host], new Map([["old", { seenAtMs: 100, downAtMs: 300 }]]));
  expect(await cluster.lost()).toEqual(isLost ? { old: ["10.0.0.5:80"] } : {});
});

test.each([1, 24])(
  "after the clock is set to hour %i, an absent host loses only the ports that were published since",
  async (hours) => {
    const offsetMs = hours * 3_600_000;
    vi.setSystemTime(offsetMs);
    const cluster = new Cluster().host("old", X);
    for (const [port, atMs] of [
      [80, 50],
      [81, 200],
    ] as const) {
      cluster.machine("old", "bank", `10.0.0.5:${port}`, offsetMs);
      cluster.machine("self", "blog", `10.0.0.5:${port}`, offsetMs + atMs);
    }
    await cluster.owners.claimServices(
      ["self"],
      new Map([["old", { seenAtMs: 100, downAtMs: 300 }]]),
    );
    expect(await cluster.lost()).toEqual({ old: ["10.0.0.5:81"] });
  },
);

test("the former name of a renamed host does not regain a port by responding", async () => {
  const cluster = new Cluster().host("self", X).machine("old", "bank", `${X}:80`);
  cluster.view.members.set("old", { ...cluster.view.members.get("self")!, name: "old" });
  cluster.machine("self", "blog", `${X}:80`, 200).locations.set("old", X);
  await cluster.owners.claimServices(["self"], new Map([["old", { seenAtMs: 0, downAtMs: 0 }]]));
  expect(await cluster.review("old")).toEqual({ old: [`${X}:80`] });
});

test("a host that has published nothing since the others went down reads none of their services", async () => {
  const cluster = new Cluster().machine("self", "blog", "10.0.0.5:80", 50);
  await cluster.owners.claimServices(["self"], cluster.crowd(10));
  expect(cluster.rowCounts).toEqual([10, 1]);
});

test.each([1, LOOKUPS_MAX + 1])(
  "a port is found among the many services of %i absent hosts, a page at a time",
  async (hosts) => {
    const cluster = new Cluster();
    const absences = cluster.crowd(hosts);
    cluster.machine("w0", "bank", "[FD00::0:5]:80").machine("live", "bank", "[fd00::5]:80");
    cluster.machine("self", "blog", "[fd00::5]:80", 200);
    await cluster.owners.claimServices(["self"], absences);
    expect(await cluster.lost()).toEqual({ w0: ["[fd00::5]:80"] });
    expect(Math.max(...cluster.rowCounts)).toBeLessThanOrEqual(PAGE_ROWS);
  },
);

test("a host's machines without a service do not hide its later ones", async () => {
  const cluster = new Cluster();
  cluster.crowd(1);
  cluster.database.exec("DELETE FROM patina_services");
  cluster.machine("w0", "bank", `${X}:80`);
  expect(await cluster.store.servicesOf(["w0"])).toMatchObject([{ appId: "bank" }]);
});

test("a new IPv6 host reads only the services at its own address", async () => {
  const cluster = new Cluster().host("old", Y);
  cluster.crowd(10);
  cluster.machine("old", "bank", "[fd00::5]:80");
  await cluster.owners.admit({ ...NEW, ip: "fd00::5" });
  expect(await cluster.lost()).toEqual({ old: ["fd00::5"] });
  expect(Math.max(...cluster.rowCounts)).toBe(1);
});

class Cluster {
  readonly database = new Database(":memory:");
  readonly view = {
    members: new Map<string, Member>(),
    hosts: new Set<string>(),
    book: new LeaseBook(),
  };
  /** The hosts that respond, and their addresses. */
  readonly locations = new Map<string, string>();
  readonly store: AddressStore;
  readonly owners: AddressOwners;
  /** The number of rows in the result of each query. */
  readonly rowCounts: number[] = [];
  waits = 0;
  #machines = 0;

  constructor(isGlobal = false) {
    const { database } = this;
    for (const file of ["apps", "nodes", "machines", "services", "global/patina_gateways"]) {
      const sql = readFileSync(new URL(`../../../../replica/schema/${file}.sql`, import.meta.url));
      database.exec(
        String(sql).replaceAll(new RegExp(`(TABLE|ON) ${file}`, "g"), `$1 patina_${file}`),
      );
    }
    const run = (sql: string, params: unknown) => {
      database.prepare(sql).run(params);
      return Promise.resolve({ commit: { version: 1 } });
    };
    const store = {
      select: (sql: string, params: unknown[]) => {
        const rows = database.prepare(sql).raw().all(params);
        this.rowCounts.push(rows.length);
        return Promise.resolve(rows);
      },
      transact: ([{ sql, params }]: [Statement]) => run(sql, params),
      putHostedMachine: ({ id }: { id: string }) =>
        run("DELETE FROM patina_machines WHERE id = ?", id),
    };
    const replica = { store, stamp: () => 0n, committed: () => undefined };
    this.store = new AddressStore(replica as never, { isGlobal });
    const locate = (host: string) => Promise.resolve(this.locations.get(host) ?? null);
    const awaitEdges = () => Promise.resolve(void (this.waits += 1));
    this.owners = new AddressOwners({
      self: { name: "self", actorId: "actor-self" },
      view: this.view,
      store: this.store,
      contact: { locate, locateSelf: () => locate("self"), awaitEdges },
      isAssigned: ({ host }) => Promise.resolve(host === "assigned"),
      log: { error: () => undefined } as never,
    });
  }

  host(name: string, ip: string, kind: "member" | "restricted" = "member"): this {
    const address = kind === "member" ? `${ip}:8787` : ip;
    const sql = "INSERT INTO patina_nodes (id, kind, address) VALUES (?, ?, ?)";
    this.database.prepare(sql).run(name, kind, address);
    const member = { name, address, actorId: `actor-${name}`, region: "", isEdge: false };
    if (kind === "member") this.view.members.set(name, member);
    else this.view.hosts.add(name);
    return this;
  }

  machine(host: string, app: string, address: string, updatedAtMs = 0): this {
    const id = `m${(this.#machines += 1)}`;
    this.database
      .prepare("INSERT INTO patina_machines VALUES (?, ?, ?, '', 'started', ?)")
      .run(id, app, host, updatedAtMs);
    this.database
      .prepare("INSERT INTO patina_services (machine_id, name, address) VALUES (?, 'web', ?)")
      .run(id, address);
    return this;
  }

  /** Adds absent hosts that own more than two pages of machines between them. */
  crowd(hosts: number): Map<string, Absence> {
    for (let at = 0; at <= 2 * PAGE_ROWS; at += 1)
      this.machine(`w${at % hosts}`, "shop", `[fdaa::${at.toString(16)}]:80`);
    const absence = { seenAtMs: 100, downAtMs: 300 };
    return new Map(Array.from({ length: hosts }, (_, at) => [`w${at}`, absence]));
  }

  /** Returns the addresses that each host has lost. */
  async lost(): Promise<Record<string, string[]>> {
    const all = [...(await this.store.readAll())];
    return Object.fromEntries(all.map(([host, lost]) => [host, [...lost.keys()]]));
  }

  async review(host: string): Promise<Record<string, string[]>> {
    await this.owners.review(host, (await this.store.readAll()).get(host) ?? new Map());
    return await this.lost();
  }
}
