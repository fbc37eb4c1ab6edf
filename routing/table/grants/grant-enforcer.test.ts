/** These tests apply rows directly to a routing table and open no connections. */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { grantRowId, type GrantKey } from "#model/rows/grants.ts";
import { DirectoryReader } from "../../directory/directory-reader.ts";
import { rowId } from "../../quarantine/deny-set.ts";
import { QuarantineGate } from "../../quarantine/quarantine-gate.ts";
import { NO_QUARANTINE } from "../../quarantine/quarantine.ts";
import { tableRowsOf } from "../../regions/global-rows.ts";
import { RoutingTable } from "../../routing-table.ts";
import { hostnameRow, rowOf, rowsEvent, settingsRow } from "../../rows-fixture.ts";
import type { RowChange } from "../../types.ts";
import { ImageLoad } from "../memory/table-image.ts";
import { allocateSharedTable } from "../shared-table.ts";
import { UnattendedTable } from "../unattended-table.ts";

const IDENTITY = identity("r", "192.0.2.7", "blue");
const OF_HOST = grant("host", "r", ["a"]);
const OF_POOL = grant("pool", "blue", ["a"]);
const MACHINE = machine("r~1", "a", "192.0.2.7:80");

test("a restricted host's machine receives traffic only while its identity, owner and a grant are in the table", () => {
  const edge = new Edge(...MACHINE);
  expect(edge.reasons()).toEqual([expect.stringContaining("have not all arrived")]);
  edge.apply(IDENTITY);
  expect(edge.reasons()).toEqual(["the app a is not granted to the host r or its pool blue"]);
  expect([edge.picked(), edge.table.region.hasLocal("a")]).toEqual([[], false]);
  edge.apply(OF_POOL);
  expect([edge.picked(), edge.table.region.hasLocal("a")]).toEqual([["r~1"], true]);
  edge.apply({ ...MACHINE[0]!, row: { ...MACHINE[0]!.row, node_id: "" } });
  expect(edge.picked()).toEqual([]);
  edge.apply(...MACHINE, identity("r", "192.0.2.7", "red"));
  expect(edge.picked()).toEqual([]);
});

test("a restricted host's TCP service needs a grant too", () => {
  const tcp = rowOf("services", ["r~1", "db"], { ...MACHINE[1]!.row, name: "db", protocol: "tcp" });
  const claim = rowOf("hostnames", [":5432"], {
    hostname: ":5432",
    app_id: "a",
    service: "a/tcp@db",
  });
  const edge = new Edge(IDENTITY, OF_HOST, ...MACHINE, tcp, claim);
  expect(edge.table.explain(":5432", 0).candidates).toHaveLength(1);
  edge.apply(deleted(OF_HOST));
  expect(edge.table.explain(":5432", 0).candidates).toEqual([]);
});

test("a stopped machine without a grant does not make its region offer an autostart app", () => {
  const stopped = machine("r~1", "a", "192.0.2.7:80", "stopped");
  const edge = new Edge(IDENTITY, OF_HOST, ...stopped, settingsRow({ auto_start_machines: true }));
  expect(edge.table.region.hasLocal("a")).toBe(true);
  edge.apply(deleted(OF_HOST));
  expect(edge.table.region.hasLocal("a")).toBe(false);
});

test.each<[string, (edge: Edge, changes: RowChange[]) => unknown]>([
  ["in the normal way", (edge, changes) => edge.apply(...changes)],
  [
    "while the table is frozen",
    (edge, changes) => changes.map((one) => edge.table.applyRemovalEarly(one)),
  ],
  [
    "without a table thread",
    (edge, changes) =>
      changes.map(UnattendedTable.prototype.applyRemoval.bind(new UnattendedTable(edge.shared))),
  ],
  ["to a restored table", (edge, changes) => edge.restart().apply(...changes)],
  ["by a reset that omits them", (edge) => edge.reset([IDENTITY, ...MACHINE])],
  [
    "by a quarantined origin",
    (edge, changes) => {
      const gate = new QuarantineGate(edge.table);
      gate.set({ ...NO_QUARANTINE, origins: [{ actorId: "a" } as never] });
      edge.apply(...changes.flatMap((one) => gate.admit(one) ?? []));
    },
  ],
  [
    "although the global cluster has a copy",
    (edge, changes) => {
      edge.table.apply(rowsEvent([OF_HOST, OF_POOL]), 1);
      edge.apply(...changes);
    },
  ],
])("a machine stops receiving traffic when its grants are revoked %s", (_, revoke) => {
  const edge = new Edge(IDENTITY, OF_HOST, OF_POOL, ...MACHINE);
  expect(edge.picked()).toEqual(["r~1"]);
  revoke(edge, [deleted(OF_HOST), grant("pool", "blue", ["b"])]);
  expect(edge.picked()).toEqual([]);
});

test("the end of a reset does not rebuild the apps of restricted hosts again", () => {
  const edge = new Edge(IDENTITY, OF_HOST, ...MACHINE);
  edge.resend([IDENTITY, OF_HOST, ...MACHINE]);
  const { rebuilds } = edge.table.stats;
  edge.catchUp();
  expect([edge.table.stats.rebuilds, edge.picked()]).toEqual([rebuilds, ["r~1"]]);
});

test.each([OF_HOST, OF_POOL])(
  "the end of a reset discards an anticipated revocation of $key that was never applied",
  (granted) => {
    const edge = new Edge();
    edge.resend([IDENTITY, granted, ...MACHINE]);
    edge.table.applyRemovalEarly(deleted(granted));
    expect(edge.picked()).toEqual([]);
    edge.catchUp();
    expect(edge.picked()).toEqual(["r~1"]);
  },
);

test("without a table thread, a change to a grant keeps the machines that it still covers", () => {
  const edge = new Edge(IDENTITY, OF_HOST, ...MACHINE);
  expect(new UnattendedTable(edge.shared).applyRemoval(grant("host", "r", ["a", "b"]))).toBe(false);
  expect(edge.picked()).toEqual(["r~1"]);
});

test("a machine at the address of another app's machine is excluded, and does not affect that app's DNS", () => {
  const edge = new Edge().restart({ hasDirectory: true });
  edge.apply(
    IDENTITY,
    grant("host", "r", ["a"], ["10.0.0.0/8"]),
    ...machine("r~1", "a", "10.0.0.5:81"),
  );
  expect(edge.picked()).toEqual(["r~1"]);
  const victim = machine("m", "b", "10.0.0.5:80");
  edge.apply(...victim);
  expect([edge.picked("a"), edge.picked("b")]).toEqual([[], ["m"]]);
  expect(edge.reasons()).toEqual([
    "10.0.0.5:81 belongs to a machine of an app that is not granted to r",
  ]);
  const dns = new DirectoryReader({ ...edge.shared, reader: 1 }, { region: "ams", node: "e" });
  dns.begin();
  expect(dns.tenantAt("10.0.0.5")).toMatchObject({ app: dns.findApp("b") });
  expect(dns.machinesOf(dns.findApp("a")).flatMap(({ services }) => services)).toEqual([]);
  dns.end();
  edge.apply(...victim.map(deleted));
  expect(edge.picked()).toEqual(["r~1"]);
});

test("a restricted host's relayed address identifies a DNS client only while a granted network covers it", () => {
  const relayed = (id: string, ip: string) => machine(id, "a", `${ip}:81 via r@192.0.2.7:8787`);
  const edge = new Edge(IDENTITY, OF_HOST, ...machine("m", "b", "10.0.0.5:80"));
  edge.apply(...relayed("r~1", "10.0.0.5"), ...relayed("r~2", "10.1.0.2"));
  edge.apply(...relayed("r~3", "192.0.2.7"));
  const tenants = (): string[] => {
    const dns = new DirectoryReader({ ...edge.shared, reader: 1 }, { region: "ams", node: "e" });
    dns.begin();
    const found = ["10.0.0.5", "10.1.0.2", "192.0.2.7"].map((ip) => dns.tenantAt(ip));
    const a = dns.findApp("a");
    dns.end();
    return found.map((one) => (typeof one === "string" ? one : one.app === a ? "a" : "b"));
  };
  edge.restart({ hasDirectory: true });
  expect([edge.picked(), tenants()]).toEqual([
    ["r~1", "r~2", "r~3"],
    ["b", "unknown", "a"],
  ]);
  edge.apply(grant("pool", "blue", ["a"], ["10.1.0.0/16"]));
  expect(tenants()).toEqual(["b", "a", "a"]);
  for (const hasDirectory of [true, false, true]) edge.restart({ hasDirectory });
  expect(tenants()).toEqual(["b", "a", "a"]);
  edge.apply(deleted(OF_POOL));
  expect(tenants()).toEqual(["b", "unknown", "a"]);
});

test("a restricted host keeps its own address when another restricted host publishes it", () => {
  const edge = new Edge(IDENTITY, OF_HOST, ...MACHINE, identity("s", "192.0.2.8", null));
  edge.apply(grant("host", "s", ["b"], ["192.0.2.0/24"]), ...machine("s~1", "b", "192.0.2.7:80"));
  expect([edge.picked("a"), edge.picked("b")]).toEqual([["r~1"], []]);
});

test("a granted network does not cover the edge's own addresses", () => {
  const edge = new Edge(
    IDENTITY,
    grant("host", "r", ["a"], ["10.0.0.0/8"]),
    ...machine("r~1", "a", "10.0.0.5:22"),
  );
  edge.table.setOwn({ listeners: [], hostAddresses: new Set(["10.0.0.5"]) });
  expect([edge.picked(), edge.reasons()]).toEqual([
    [],
    [expect.stringContaining("address of this edge")],
  ]);
});

test.each<[string, (edge: Edge, change: RowChange) => unknown]>([
  ["in the normal way", (edge, change) => edge.apply(change)],
  ["while the table is frozen", (edge, change) => edge.table.applyRemovalEarly(change)],
  ["without a table thread", (edge, one) => new UnattendedTable(edge.shared).applyRemoval(one)],
  ["before a restart", (edge, change) => [edge.apply(change), edge.restart()]],
])("a displacement that arrives %s excludes the host's machines at that address", (_, displace) => {
  const edge = new Edge(...machine("m", "a", "10.0.0.5:80"), ...machine("n", "a", "10.0.0.6:80"));
  displace(edge, displaced("w", "10.0.0.5"));
  expect(edge.picked()).toEqual(["n"]);
});

test("a displaced machine is absent from panic mode, TCP and DNS until the displacement is deleted", () => {
  const edge = new Edge().restart({ hasDirectory: true });
  const rows = machine("m", "a", "10.0.0.5:80");
  edge.apply(
    ...rows,
    rowOf("services", ["m", "db"], { ...rows[1]!.row, name: "db", protocol: "tcp" }),
    rowOf("hostnames", [":5432"], { hostname: ":5432", app_id: "a", service: "a/tcp@db" }),
    rowOf("nodes", ["w"], { id: "w", actor_id: "actor", kind: "worker" }),
  );
  edge.table.setHostDown("actor", true);
  const dns = new DirectoryReader({ ...edge.shared, reader: 1 }, { region: "ams", node: "e" });
  const counts = (): number[] => {
    dns.begin();
    const listed = dns.machinesOf(dns.findApp("a")).flatMap(({ services }) => services).length;
    dns.end();
    return [edge.picked().length, edge.table.explain(":5432", 0).candidates.length, listed];
  };
  expect(counts()).toEqual([1, 1, 2]);
  edge.apply(displaced("w", "10.0.0.5:80"));
  expect(counts()).toEqual([0, 0, 0]);
  expect(edge.reasons()).toEqual(["10.0.0.5:80 has passed from the host w to the newer host new"]);
  edge.apply(deleted(displaced("w", "")));
  expect(counts()).toEqual([1, 1, 2]);
});

test("a displacement applies only in its own cluster, where it also excludes a gateway", () => {
  const edge = new Edge(...machine("m", "a", "10.0.0.5:80"), displaced("global/w", "10.0.0.5"));
  const gateway = { node_id: "w", region: "fra", address: "203.0.113.5:7443", state: "ready" };
  const rows = [
    rowOf("patina_gateways", ["w"], gateway),
    rowOf("patina_regions", ["fra"], { region: "fra" }),
    displaced("w", "10.0.0.5"),
  ];
  edge.table.apply(rowsEvent(rows.flatMap((row) => tableRowsOf(row, "ams"))), 1);
  const gateways = (): unknown => edge.table.explain("gateways/fra", 0).candidates.length;
  expect([edge.picked(), gateways()]).toEqual([["m"], 1]);
  edge.apply(deleted(displaced("global/w", "")));
  edge.table.apply(rowsEvent([displaced("global/w", "10.0.0.5")]), 1);
  expect([edge.picked(), gateways()]).toEqual([["m"], 0]);
});

test("after any sequence of changes, restarts and resets, a table routes like one built from the final rows", () => {
  let routed = 0;
  for (let seed = 1; seed <= 20; seed += 1) {
    const prng = createPrng(seed);
    const pick = <Item>(...items: Item[]): Item => prng.pick(items) as Item;
    const ip = (): string => pick("10.0.0.1", "10.0.0.2", "10.0.0.3");
    const apps = (): string[] => pick(["a"], ["b"], ["a", "b"]);
    const networks = (): string[] => pick([], ["10.0.0.0/24"], ["10.0.0.0/24"], [ip()]);
    const someMachine = (): RowChange[] =>
      machine(
        pick("r~1", "r~2", "s~1", "m", "n"),
        pick("a", "b"),
        `${ip()}:${pick(80, 81)}`,
        pick("started", "started", "stopped"),
      );
    const makers = [
      () => [identity(pick("r", "s"), ip(), pick("blue", null))],
      () => [
        pick(
          grant("host", pick("r", "s"), apps(), networks()),
          grant("pool", "blue", apps(), networks()),
        ),
      ],
      someMachine,
      () => [displaced(pick("r", "w"), pick(ip(), `${ip()}:80`, "10.0.0.9", "10.0.0.9"))],
      () => [pick(...someMachine())],
    ];
    const [edge, current] = [new Edge(), new Map<string, RowChange>()];
    for (let step = 0; step < 45; step += 1) {
      const batch = [0, 1]
        .flatMap(() => pick(...makers)())
        .map((one) => (prng.below(8) === 0 ? deleted(one) : one));
      for (const one of batch) current.set(rowId(one), one);
      const rows = [...current.values()].filter(({ row }) => row !== null);
      if (prng.below(10) === 0) edge.restart({ hasDirectory: pick(true, false) });
      if (prng.below(10) === 0) edge.reset(rows);
      else edge.apply(...batch);
      const fresh = new Edge(...prng.shuffle(rows));
      const view = (one: Edge): string[][] => [one.picked("a"), one.picked("b")];
      expect(view(edge), `seed ${seed}, step ${step}`).toEqual(view(fresh));
      routed += view(edge)
        .flat()
        .filter((id) => id.includes("~")).length;
    }
  }
  expect(routed).toBeGreaterThan(100);
});

test("machines that return with their host's moved row receive no traffic at its former address", () => {
  const edge = new Edge();
  const moved = settingsRow({ "10.0.0.1": { by: "w" } }, grantRowId({ kind: "moved", name: "w" }));
  edge.apply(moved, ...machine("old", "a", "10.0.0.1:80"), ...machine("new", "a", "10.0.0.2:80"));
  expect(edge.picked()).toEqual(["new"]);
  expect(edge.restart().picked()).toEqual(["new"]);
  edge.apply({ ...moved, row: null });
  expect(edge.picked()).toEqual(["new", "old"]);
});

class Edge {
  shared = allocateSharedTable(SIZE);
  table = new RoutingTable({ standpoint: { region: "ams" }, shared: this.shared });

  constructor(...rows: RowChange[]) {
    this.reset(rows);
  }

  apply(...rows: RowChange[]): void {
    this.table.apply(rowsEvent(rows));
  }

  reset(rows: readonly RowChange[]): void {
    this.resend(rows);
    this.catchUp();
  }

  resend(rows: readonly RowChange[]): void {
    this.table.apply({ kind: "reset", reason: "test" });
    this.apply(hostnameRow("a"), hostnameRow("b"), ...rows);
  }

  catchUp(): void {
    this.table.apply({ kind: "caughtUp", watermark: { databaseId: "d", dbVersion: 1 } });
  }

  /** Replaces the table with one that is restored from its snapshot. */
  restart({ hasDirectory = false } = {}): this {
    const image = this.table.image();
    this.shared = allocateSharedTable(SIZE);
    const load = ImageLoad.begin(this.shared, image);
    if (!load.ok) throw new Error(load.error);
    for (const [at, part] of load.value.parts.entries()) part.set(image.parts[at]!);
    load.value.finish();
    this.table = new RoutingTable({
      standpoint: { region: "ams" },
      shared: this.shared,
      hasDirectory,
    });
    return this;
  }

  /** Returns the machines that requests for an app can reach. */
  picked(app = "a"): string[] {
    const picked: { key: string; machineId: string }[] = [];
    for (;;) {
      const { candidate } = this.table.pick(
        `${app}.test`,
        picked.map(({ key }) => key),
        0,
      );
      if (!candidate) return picked.map(({ machineId }) => machineId).toSorted();
      picked.push({ key: candidate.key, machineId: candidate.machineId });
    }
  }

  reasons(): string[] {
    return this.table.explain("a.test", 0).excluded.map(({ reason }) => reason);
  }
}

const SIZE = {
  bytesMax: 2 ** 20,
  servicesMax: 256,
  hostsMax: 16,
  readers: 2,
  salt: [0, 0],
} as const;

function grant(
  kind: GrantKey["kind"],
  name: string,
  apps: string[],
  networks: string[] = [],
): RowChange {
  return settingsRow({ apps, networks }, grantRowId({ kind, name }));
}

function identity(name: string, ip: string, pool: string | null): RowChange {
  return settingsRow({ region: "ams", pool, ip }, grantRowId({ kind: "identity", name }));
}

function displaced(name: string, address: string): RowChange {
  return settingsRow({ [address]: { by: "new" } }, grantRowId({ kind: "displaced", name }));
}

function machine(id: string, app: string, address: string, state = "started"): RowChange[] {
  const node_id = id.includes("~") ? id.slice(0, 1) : "w";
  return [
    rowOf("machines", [id], { id, app_id: app, node_id, region: "ams", state }),
    rowOf("services", [id, "web"], { machine_id: id, name: "web", address, protocol: "http" }),
  ];
}

function deleted(change: RowChange): RowChange {
  return { ...change, row: null };
}
