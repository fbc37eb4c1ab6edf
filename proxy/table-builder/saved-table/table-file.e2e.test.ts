/**
 * Tests that a routing table snapshot either loads exactly as it was saved or does not load at all.
 */
import { mkdtempSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { afterAll, expect, test } from "vitest";
import type { RowChange, SqlValue } from "#replica/types.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { allocateSharedTable, type SharedTablePlan } from "#routing/table/shared-table.ts";
import { loadTableImage, saveTableImage, type SavedTable } from "./table-file.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-table-file-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const WATERMARK = { databaseId: "5d3c", dbVersion: 812 };
const SAVED: SavedTable = {
  watermarks: [WATERMARK],
  savedMs: 1_767_225_600_000,
};

test("a routing table loaded from a snapshot equals the saved one and accepts later changes", async () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  apply(table, tableRows(1500));
  const path = join(folder, "whole.table");
  const changes: RowChange[] = [
    row("machines", ["m1"], null),
    row("machines", ["m1499"], { app_id: "shop", node_id: "w", region: "r", state: "stopped" }),
    ...machine("later"),
  ];
  const saving = saveTableImage(path, () => ({ ...SAVED, image: table.image() }));
  // The snapshot file is not open yet, so these changes are included in it. The change stream later
  // delivers them again.
  apply(table, changes);
  await saving;
  expect(readdirSync(folder)).toEqual(["whole.table"]);
  const plan = planOf();
  expect(loadTableImage(path, plan)).toEqual({ ok: true, value: SAVED });
  const again = new RoutingTable({ standpoint: HERE, shared: plan });
  expect(viewOf(again)).toEqual(viewOf(table));
  for (const one of [table, again]) apply(one, [...changes, ...machine("last")]);
  expect(viewOf(again)).toEqual(viewOf(table));
  expect(again.machineCount).toBe(1501);
  // If the change stream resets before the new snapshot file is open, the previous snapshot is
  // kept.
  await saveTableImage(path, () => null);
  expect(readdirSync(folder)).toEqual(["whole.table"]);
  expect(loadTableImage(path, planOf())).toEqual({ ok: true, value: SAVED });
  expect(loadTableImage(path, planOf(), { machinesMin: 1502 })).toEqual({ ok: true, value: null });
});

test("a snapshot of version 0.3 loads without its position in the global cluster's stream", async () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  const path = join(folder, "regions.table");
  const saved = { ...SAVED, watermarks: [WATERMARK, { databaseId: "9a", dbVersion: 4 }] };
  await saveTableImage(path, () => ({ ...saved, image: table.image() }));
  expect(loadTableImage(path, planOf())).toEqual({ ok: true, value: saved });
  const text = readFileSync(path, "latin1").slice(0, -8);
  const earlier = Buffer.from(text.replace(/"globalRows":\d+,/, ""), "latin1");
  const sum = Buffer.from(crc32(earlier).toString(16).padStart(8, "0"));
  writeFileSync(path, Buffer.concat([earlier, sum]));
  expect(loadTableImage(path, planOf())).toEqual({ ok: true, value: SAVED });
});

test.each([
  ["small enough to be copied", 100, false],
  ["too large to be copied", 30_000, true],
])(
  "the snapshot of a table that is %s omits changes after the freeze",
  async (_, machines, isLarge) => {
    const largePlan = (): SharedTablePlan => planOf(2 ** 25, 40_000);
    const table = new RoutingTable({ standpoint: HERE, shared: largePlan() });
    apply(table, tableRows(machines));
    const path = join(folder, `frozen-${machines}.table`);
    await saveTableImage(
      path,
      () => ({ ...SAVED, image: table.image() }),
      (work) => work().finally(() => apply(table, machine("later"))),
    );
    expect(statSync(path).size > 4 * 2 ** 20).toBe(isLarge);
    const plan = largePlan();
    expect(loadTableImage(path, plan)).toEqual({ ok: true, value: SAVED });
    expect(new RoutingTable({ standpoint: HERE, shared: plan }).machineCount).toBe(machines);
  },
);

test("a snapshot is loaded only with the machine_networks and owner_writes_only settings that it was saved with", async () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  const path = join(folder, "guarded.table");
  const keys = [undefined, "10.0.0.0/8", "owner"];
  for (const saved of keys) {
    await saveTableImage(path, () => ({ ...SAVED, guards: saved, image: table.image() }));
    for (const guards of keys) {
      const value = guards === saved ? SAVED : null;
      expect(loadTableImage(path, planOf(), { guards })).toEqual({ ok: true, value });
    }
  }
});

test("a missing snapshot is not an error", () => {
  const path = join(folder, "none.table");
  expect(loadTableImage(path, planOf())).toEqual({ ok: true, value: null });
});

test("a snapshot that is truncated or has one changed byte is rejected, and the routing table stays empty", async () => {
  const path = join(folder, "small.table");
  await save(path, 3);
  const whole = readFileSync(path);
  const firstLine = whole.indexOf("\n") + 1;
  const damaged = join(folder, "damaged.table");
  const plan = planOf();
  const read = (bytes: Uint8Array): string => {
    writeFileSync(damaged, bytes);
    const file = loadTableImage(damaged, plan);
    return file.ok ? "accepted" : file.error;
  };
  for (let length = 0; length < whole.length; length += length < firstLine ? 1 : 41) {
    expect(read(whole.subarray(0, length)), `truncated at ${length}`).toBe("the file is truncated");
  }
  expect(read(Buffer.concat([whole, Buffer.of(0)]))).toBe("the file is truncated");
  for (let at = 0; at < whole.length; at += at < firstLine ? 1 : 41) {
    const changed = Buffer.from(whole);
    changed[at] = (changed[at] ?? 0) ^ 1;
    const reason = read(changed);
    if (at < firstLine) expect(reason, `byte ${at} changed`).not.toBe("accepted");
    else expect(reason, `byte ${at} changed`).toBe("the checksum does not match");
  }
  const table = new RoutingTable({ standpoint: HERE, shared: plan });
  expect([table.machineCount, [...table.rows()]]).toEqual([0, []]);
  apply(table, tableRows(3));
  expect(table.explain("shop.test", 0).candidates).toHaveLength(2);
  expect(read(whole)).toBe("accepted");
});

test("a snapshot with a newer format version, a different memory layout or an oversized routing table is rejected with the reason", async () => {
  const path = join(folder, "other.table");
  await save(path, 300);
  expect(loadTableImage(path, planOf(2 ** 12))).toEqual({
    ok: false,
    error: "the saved table exceeds the configured limits (4096 bytes)",
  });
  const text = readFileSync(path, "latin1");
  const read = (from: RegExp, to: string): unknown => {
    writeFileSync(path, text.replace(from, to), "latin1");
    return loadTableImage(path, planOf());
  };
  const [later, layout, format] = [
    read(/"version":4/, '"version":5'),
    read(/"layout":-?\d+/, '"layout":7'),
    read(/patina-table/, "patina-tabby"),
  ];
  // An older format is not damage. The edge keeps the file, and loads from the database.
  expect(read(/"version":4/, '"version":3')).toEqual({ ok: true, value: null });
  expect(later).toEqual({ ok: false, error: "unsupported format version 5" });
  expect(layout).toMatchObject({ ok: false });
  expect(format).toEqual({ ok: false, error: "the file is not a routing table snapshot" });
});

async function save(path: string, machines: number): Promise<void> {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  apply(table, tableRows(machines));
  await saveTableImage(path, () => ({ ...SAVED, image: table.image() }));
}

function planOf(bytesMax = 2 ** 22, servicesMax = 4_000): SharedTablePlan {
  const size = { servicesMax, hostsMax: 10, readers: 1, salt: [3, 4] } as const;
  return allocateSharedTable({ bytesMax, ...size });
}

/** Returns a routing table's routable machines, exclusions and rows, for comparison. */
function viewOf(table: RoutingTable): unknown {
  const rows = [...table.rows()].map((one) => JSON.stringify(one)).toSorted();
  return { ...table.explain("shop.test", 0), rows };
}

function tableRows(machines: number): RowChange[] {
  return [
    row("nodes", ["w"], { id: "w", actor_id: "", region: "r", latitude: 50.1, longitude: null }),
    row("hostnames", ["shop.test"], { hostname: "shop.test", app_id: "shop" }),
    ...Array.from({ length: machines }, (_, index) => machine(`m${index}`, index)).flat(),
  ];
}

function machine(id: string, index = 1): RowChange[] {
  const status = index % 10 === 0 ? "critical" : "passing";
  return [
    row("machines", [id], { id, app_id: "shop", node_id: "w", region: "r", state: "started" }),
    row("services", [id, "web"], {
      machine_id: id,
      name: "web",
      protocol: index % 2 === 0 ? "https" : "http",
      address: `10.0.${index >> 8}.${index & 255}:80`,
      soft_limit: index % 7,
      hard_limit: 9n,
    }),
    row("checks", [id, "web", "up"], { machine_id: id, service: "web", name: "up", status }),
  ];
}

function row(table: string, key: SqlValue[], value: RowChange["row"]): RowChange {
  return { table, key, row: value, actorId: "a", version: 1 };
}

function apply(table: RoutingTable, rows: readonly RowChange[]): void {
  table.apply({ kind: "rows", rows, watermark: WATERMARK });
}

const HERE = { region: "r" };
