/**
 * Tests how requests are routed while `QuarantineGate` filters a change stream. It removes
 * quarantined changes, which stalled the edge, and changes from quarantined origins (the replicas
 * that wrote them).
 */
import { expect, test } from "vitest";
import { RoutingTable } from "../routing-table.ts";
import type { RowChange } from "../types.ts";
import { NO_QUARANTINE, type Hold, type QuarantineState } from "./quarantine.ts";
import { QuarantineGate } from "./quarantine-gate.ts";

const OLD = { id: "m1", app_id: "shop", node_id: "n", region: "old", state: "started" };

test("a quarantined row keeps its previous value until a newer version arrives and ends the quarantine", () => {
  const world = new World(held(machine("m1", 5, "poison"), { previous: OLD }));
  world.take(machine("m1", 5, "poison"));
  expect(world.regions()).toEqual(["old"]);
  expect(world.gate.drainSuperseded()).toEqual([]);
  world.take(machine("m1", 6, "mended"));
  expect(world.regions()).toEqual(["mended"]);
  expect(world.gate.drainSuperseded()).toEqual(["c1"]);
});

test("a quarantined row without a saved previous value keeps the table's current row, or is omitted if there is none", () => {
  const absent = new World(held(machine("m1", 5, "poison"), { previous: null }));
  absent.take(machine("m1", 5, "poison"));
  expect(absent.regions()).toEqual([]);
  const unknown = new World(held(machine("m1", 5, "poison")));
  unknown.table.apply(rows([machine("m1", 4, "in use")]));
  unknown.take(machine("m1", 5, "poison"));
  expect(unknown.regions()).toEqual(["in use"]);
  // The routing table that stalled had no previous row, but the routing table loaded from the
  // snapshot file has one.
  const other = new World(held(machine("m1", 5, "poison"), { previous: null }));
  other.table.apply(rows([machine("m1", 4, "in use")]));
  other.take(machine("m1", 5, "poison"));
  expect(other.regions()).toEqual(["in use"]);
});

test("other rows in the same version as a quarantined row are applied", () => {
  const world = new World(held(machine("m1", 5, "poison"), { previous: OLD }));
  world.take(machine("m1", 5, "poison"), machine("m2", 5, "other"));
  expect(world.regions()).toEqual(["old", "other"]);
});

test.each([
  ["a machine deleted", { ...machine("m1", 5, ""), row: null }],
  ["a machine that stops", machine("m1", 5, "here", "stopped")],
  ["a service deleted", { ...service("m1", 5), row: null }],
  ["a check that fails", check("m1", 5, "critical")],
] as const)(
  "%s still takes its target out of service when the change or the replica that wrote it is quarantined",
  (_, change) => {
    for (const state of [held(change, { isDown: true }), heldOrigin()]) {
      const world = new World(NO_QUARANTINE);
      world.take(machine("m1", 4, "here"));
      expect(world.pick()).toBe("m1");
      world.gate.set(state);
      const applied = world.table.stats.rowsApplied;
      expect(world.gate.admit(change)).toBe(null);
      expect(world.table.stats.rowsApplied).toBe(applied);
      expect(world.pick()).toBe(null);
      expect(world.table.explain("shop.test", 0).candidates).toMatchObject([
        { avoidedFor: "denied" },
      ]);
    }
  },
);

test("a hostname deleted by a quarantined replica stops routing", () => {
  const world = new World(heldOrigin());
  const name = { ...hostname(5), row: null };
  world.table.apply(rows([machine("m1", 4, "here")]));
  expect(world.table.appOf("SHOP.test:80")).toBe("shop");
  expect(world.gate.admit(name)).toBe(null);
  expect(world.table.appOf("SHOP.test:80")).toBe(null);
});

test("a passing health check from a quarantined replica ends the exclusion that its earlier failure caused", () => {
  const world = new World(heldOrigin());
  world.table.apply(rows([machine("m1", 4, "here")]));
  world.take(check("m1", 5, "critical"));
  expect(world.pick()).toBe(null);
  world.take(check("m1", 6, "passing"));
  expect(world.pick()).toBe("m1");
});

test("a quarantined replica cannot update or add routing rows, but other replicas can", () => {
  const world = new World(heldOrigin());
  world.table.apply(rows([machine("m1", 4, "before")]));
  world.take(machine("m1", 5, "after"), machine("m2", 5, "new"));
  world.take({ ...machine("m3", 1, "foreign"), actorId: "actor-2" });
  expect(world.regions()).toEqual(["before", "foreign"]);
});

test("a change stream reset keeps the quarantine, and drops the deny set entries of deleted rows", () => {
  const world = new World(heldOrigin());
  world.table.apply(rows([machine("m1", 4, "before"), machine("m2", 4, "before")]));
  world.take({ ...machine("m2", 5, ""), row: null });
  expect(world.table.denied.size).toBe(1);
  world.gate.began();
  world.table.apply({ kind: "reset", reason: "refeed" });
  world.take(machine("m1", 5, "after"));
  world.table.apply({ kind: "caughtUp", watermark: WATERMARK });
  world.gate.caughtUp();
  expect(world.regions()).toEqual(["before"]);
  expect(world.table.denied.size).toBe(0);
});

test("admitFirst substitutes the previous value for a quarantined database row, and omits a row without one", () => {
  const first = { ...machine("m1", 0, "of the database"), actorId: "" };
  const state = held(machine("m1", 5, "poison"), { previous: OLD });
  const { gate } = new World(state);
  expect(gate.admitFirst(first)?.row).toEqual(OLD);
  const own = new World(held(first)).gate;
  expect(own.admitFirst(first)).toBe(null);
});

test("a row from the edge's other change stream is not treated as a newer version and does not end a quarantine", () => {
  const world = new World(held(machine("m1", 5, "poison"), { previous: OLD }));
  const other = new QuarantineGate(world.table, 1);
  other.set(held(machine("m1", 5, "poison")));
  expect(other.isActive).toBe(false);
  const change = { ...machine("m1", 9, "global"), actorId: "actor-2" };
  expect(other.admit(change)).toBe(change);
  expect(other.drainSuperseded()).toEqual([]);
  world.take(machine("m1", 5, "poison"));
  expect(world.regions()).toEqual(["old"]);
});

test("a deletion by a quarantined replica excludes a machine only if the edge's other change stream does not have that machine", () => {
  const world = new World(NO_QUARANTINE);
  const other = new QuarantineGate(world.table, 1);
  const gone = (change: RowChange): RowChange => ({ ...change, row: null });
  world.table.apply(rows([machine("m1", 1, "region")]));
  world.table.apply(rows([machine("m1", 1, "global"), machine("m2", 1, "global")]), 1);
  world.table.apply(rows([service("m2", 1)]), 1);
  other.set(heldOrigin());
  expect(other.admit(gone(machine("m1", 2, "")))).toMatchObject({ row: null });
  expect(other.admit(gone(machine("m2", 2, "")))).toBe(null);
  const denied = (): unknown[] =>
    world.table.explain("shop.test", 0).candidates.flatMap(({ candidate, avoidedFor }) => {
      return avoidedFor === "denied" ? candidate.machineId : [];
    });
  expect(denied()).toEqual(["m2"]);
  // Resetting the first change stream must not clear the exclusions that came from the second
  // stream.
  world.gate.began();
  world.table.apply({ kind: "reset", reason: "test" });
  world.take(machine("m1", 1, "region"), hostname(1), service("m1", 1));
  world.table.apply({ kind: "caughtUp", watermark: WATERMARK });
  world.gate.caughtUp();
  expect(denied()).toEqual(["m2"]);
  // The first change stream's own row for that machine overrides the exclusion that came from the
  // second stream.
  world.take(machine("m2", 1, "region"));
  expect(denied()).toEqual([]);
});

const WATERMARK = { databaseId: "d", dbVersion: 1 };

class World {
  readonly table = new RoutingTable({ standpoint: { region: "here" } });
  readonly gate: QuarantineGate;

  constructor(state: QuarantineState) {
    this.gate = new QuarantineGate(this.table);
    this.gate.set(state);
    this.table.apply(rows([hostname(1), service("m1", 1), check("m1", 1, "passing")]));
  }

  take(...changes: readonly RowChange[]): void {
    this.table.apply(rows(changes.flatMap((change) => this.gate.admit(change) ?? [])));
  }

  pick(): string | null {
    return this.table.pick("shop.test", [], 0).candidate?.machineId ?? null;
  }

  regions(): unknown[] {
    const machines = [...this.table.rows()].filter(({ table }) => table === "machines");
    const regions = machines.map(({ row }) => String(row["region"]));
    return regions.toSorted((one, other) => one.localeCompare(other));
  }
}

function rows(changes: readonly RowChange[]) {
  return { kind: "rows", rows: changes, watermark: WATERMARK } as const;
}

function machine(id: string, version: number, region: string, state = "started"): RowChange {
  const row = { id, app_id: "shop", node_id: "n", region, state };
  return { table: "machines", key: [id], row, actorId: "actor-1", version };
}

function service(id: string, version: number): RowChange {
  const row = { machine_id: id, name: "web", protocol: "http", address: "10.0.0.1:80" };
  return { table: "services", key: [id, "web"], row, actorId: "actor-1", version };
}

function check(id: string, version: number, status: string): RowChange {
  const row = { machine_id: id, service: "web", name: "up", status };
  return { table: "checks", key: [id, "web", "up"], row, actorId: "actor-1", version };
}

function hostname(version: number): RowChange {
  const row = { hostname: "shop.test", app_id: "shop" };
  return { table: "hostnames", key: ["shop.test"], row, actorId: "actor-1", version };
}

function held(change: RowChange, options: Partial<Hold> = {}): QuarantineState {
  const { actorId, version, table, key } = change;
  const hold: Hold = {
    id: "c1",
    change: { actorId, version, table, key: key.map(String).join(","), app: "shop" },
    isDown: false,
    stallId: "s",
    heldMs: 0,
    expiresMs: null,
    stalls: 1,
    ...options,
  };
  return { ...NO_QUARANTINE, holds: [hold] };
}

function heldOrigin(): QuarantineState {
  const origin = { id: "o1", actorId: "actor-1", heldMs: 0, expiresMs: null };
  return { ...NO_QUARANTINE, origins: [origin] };
}
