/**
 * Tests that a routing table restored from an image (a saved copy of its memory) behaves like the
 * original.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { gunzipSync, gzipSync } from "node:zlib";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { ReaderEpochs } from "./reader-epochs.ts";
import type { RoutingTableOptions } from "../../routing-table-options.ts";
import { RoutingTable } from "../../routing-table.ts";
import {
  allocateSharedTable,
  attachReader,
  NextTable,
  planOfNextBuilder,
  planOfReader,
  type SharedTableOptions,
  type SharedTablePlan,
} from "../shared-table.ts";
import { ImageLoad, type TableImage } from "./table-image.ts";
import type { RowChange } from "../../types.ts";

test("property: a routing table restored from a memory snapshot matches the original, and still does after further changes", async () => {
  await fc.assert(
    fc.property(fc.array(steps, { minLength: 2, maxLength: 4 }), fc.boolean(), (rounds, isRead) => {
      const plan = planOf();
      const reader = new ReaderEpochs(plan.epochs);
      // Freed memory that a reader may still access in the original table must be reclaimed in the
      // restored copy.
      if (isRead) reader.advance(1);
      const table = new RoutingTable({ standpoint: HERE, shared: plan });
      let copy = copyOf(table);
      for (const round of rounds) {
        for (const step of round) {
          step(table);
          step(copy);
        }
        expect(viewOf(copy)).toEqual(viewOf(table));
        copy = copyOf(copy);
        expect(viewOf(copy)).toEqual(viewOf(table));
      }
      if (isRead) reader.advance(1);
      table.image();
      expect(copy.bytesUsed).toBe(table.bytesUsed);
    }),
    { numRuns: 60 },
  );
});

test("a restored routing table has no in-flight counts or SWIM status, and assigns each service a distinct counter slot", () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  feed(table, [...machineRows(1, 0), ...machineRows(2, 0), hostnameRow(0, 0)]);
  table.setHostDown("node-1", true);
  const [taken] = table.explain("0.test", 0).candidates;
  expect(taken && table.started(taken.candidate)).toBe(true);
  feed(table, [
    { ...machineRows(1, 0)[0]!, row: null },
    { ...machineRows(1, 0)[1]!, row: null },
  ]);
  const copy = copyOf(table);
  feed(copy, [...machineRows(3, 0), ...machineRows(4, 0)]);
  const views = copy.explain("0.test", 0).candidates;
  expect(views.map(({ inFlight, avoidedFor }) => [inFlight, avoidedFor])).toEqual(
    Array.from({ length: 3 }, () => [0, ""]),
  );
  expect(new Set(views.map(({ candidate }) => candidate.cell)).size).toBe(3);
});

test("a routing table that was built after a restart of its builder thread can be saved and restored", () => {
  const first = planOf();
  feed(new RoutingTable({ standpoint: HERE, shared: first }), [
    ...[1, 2, 3].flatMap((at) => machineRows(at, 0)),
    hostnameRow(0, 0),
  ]);
  const shared = planOfNextBuilder(first);
  expect(new NextTable(shared).clear()).toBe(true);
  const table = new RoutingTable({ standpoint: HERE, shared });
  table.apply({ kind: "reset", reason: "a test" });
  feed(table, [...machineRows(2, 0), ...machineRows(4, 0), hostnameRow(0, 0)]);
  table.apply({ kind: "caughtUp", watermark: WATERMARK });
  const copy = copyOf(table);
  expect(viewOf(copy)).toEqual(viewOf(table));
  for (const one of [table, copy]) feed(one, [...machineRows(1, 0), ...machineRows(5, 0)]);
  expect(viewOf(copy)).toEqual(viewOf(table));
  const cells = copy.explain("0.test", 0).candidates.map(({ candidate }) => candidate.cell);
  expect(new Set(cells).size).toBe(4);
});

test("a restored routing table recomputes its candidate machines if Patina's build, the edge's location or its listeners have changed", () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  feed(table, [...machineRows(1, 0, "ams"), ...machineRows(2, 0, "gru"), hostnameRow(0, 0)]);
  const first = (one: RoutingTable) => one.pick("0.test", [], 0).candidate?.region;
  expect(first(table)).toBe("ams");
  expect(copyOf(table).stats.rebuilds).toBe(0);
  expect(copyOf(table, { build: "another" }).stats.rebuilds).toBe(1);
  const moved = copyOf(table, { standpoint: { region: "gru" } });
  expect(first(moved)).toBe("gru");
  const own = (port: number) => ({
    listeners: [{ name: "HTTP", host: "0.0.0.0", port }],
    hostAddresses: new Set(["10.0.0.1"]),
  });
  table.setOwn(own(8001));
  expect(first(table)).toBe("gru");
  const same = copyOf(table);
  same.setOwn(own(8001));
  expect([first(same), same.stats.rebuilds]).toEqual(["gru", 0]);
  same.setOwn(own(8002));
  expect(first(same)).toBe("ams");
});

test("a restored routing table does not inherit the temporary exclusions in the deny set", () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  feed(table, [...machineRows(1, 0), hostnameRow(0, 0), hostnameRow(2, 0)]);
  const before = viewOf(table);
  table.denied.deny({ table: "machines", key: ["m1"] });
  table.denied.deny({ table: "hostnames", key: ["2.test"] });
  expect(table.pick("0.test", [], 0).reason).toBe("noMachine");
  expect(table.pick("2.test", [], 0).reason).toBe("noApp");
  const copy = copyOf(table);
  expect(viewOf(copy)).toEqual(before);
  copy.denied.deny({ table: "machines", key: ["m1"] });
  expect(copy.pick("0.test", [], 0).reason).toBe("noMachine");
});

test("a restored routing table is sorted by an RTT sample that was still unprocessed when the table was saved", () => {
  const plan = planOf();
  const table = new RoutingTable({ standpoint: HERE, shared: plan });
  feed(table, [...machineRows(1, 0), ...machineRows(2, 0), hostnameRow(0, 0)]);
  const reader = attachReader(planOfReader(plan, 1));
  const second = reader.candidates("0.test", 0).find(({ candidate }) => candidate.nodeId === "2");
  expect(second && reader.connected(second.candidate, 0.1)).toBe(true);
  expect(table.pick("0.test", [], 0).candidate?.nodeId).toBe("1");
  expect(copyOf(table).pick("0.test", [], 0).candidate?.nodeId).toBe("2");
});

test("a routing table snapshot saved by an earlier build with the same binary format restores to the same table", () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  fillWithAll(table);
  const { parts, ...facts } = table.image();
  const vector = new URL("../../../tests/vectors/table-image.json", import.meta.url);
  const saved = JSON.parse(readFileSync(vector, "utf8")) as typeof facts & { gzip: string };
  if (process.env["UPDATE"] === "1" && saved.layout !== facts.layout) {
    const gzip = gzipSync(Buffer.concat(parts)).toString("base64");
    return writeFileSync(vector, `${JSON.stringify({ ...facts, gzip })}\n`);
  }
  expect(saved.layout, "the layout has changed; run this test with UPDATE=1").toBe(facts.layout);
  const bytes = gunzipSync(Buffer.from(saved.gzip, "base64"));
  let end = 0;
  const earlier = tableOf({
    ...saved,
    parts: saved.lengths.map((length) => bytes.subarray(end, (end += length))),
  });
  const otherwise = "the meaning of the records has changed; increment FORMAT in table-memory.ts";
  expect(viewOf(earlier), otherwise).toEqual(viewOf(table));
  for (const one of [earlier, table]) feed(one, [...machineRows(1, 2), ...machineRows(4, 1)]);
  expect(viewOf(earlier), otherwise).toEqual(viewOf(table));
});

test("a snapshot with a DNS directory has its own layout, which this build also loads", () => {
  const [plain, withDirectory] = [false, true].map((hasDirectory) =>
    new RoutingTable({ standpoint: HERE, shared: planOf(), hasDirectory }).image(),
  );
  expect(withDirectory!.layout).not.toBe(plain!.layout);
  expect(ImageLoad.begin(planOf(), withDirectory!).ok).toBe(true);
});

test("ImageLoad rejects a routing table snapshot that is too large or has a different binary format", () => {
  const table = new RoutingTable({ standpoint: HERE, shared: planOf() });
  feed(table, Array.from({ length: 20 }, (_, at) => machineRows(at, 0)).flat());
  const { parts: _, ...facts } = table.image();
  const small = (options: Partial<SharedTableOptions>) => ImageLoad.begin(planOf(options), facts);
  expect(small({ bytesMax: 2_000 })).toEqual({
    ok: false,
    error: "the saved table exceeds the configured limits (2000 bytes)",
  });
  expect(small({ servicesMax: 10 }).ok).toBe(false);
  expect(small({ hostsMax: 10 }).ok).toBe(false);
  expect(ImageLoad.begin(planOf(), { ...facts, layout: facts.layout + 1 })).toEqual({
    ok: false,
    error: "the saved table uses an incompatible memory layout",
  });
});

/** Restores a snapshot of `table` into newly allocated memory. */
function copyOf(table: RoutingTable, options: Partial<RoutingTableOptions> = {}): RoutingTable {
  return tableOf(table.image(), options);
}

function tableOf(image: TableImage, options: Partial<RoutingTableOptions> = {}): RoutingTable {
  const shared = planOf();
  const load = ImageLoad.begin(shared, image);
  if (!load.ok) throw new Error(load.error);
  for (const [at, part] of load.value.parts.entries()) part.set(image.parts[at] as Uint8Array);
  load.value.finish();
  return new RoutingTable({ standpoint: HERE, shared, ...options });
}

function planOf(options: Partial<SharedTableOptions> = {}): SharedTablePlan {
  const size = { bytesMax: 2 ** 20, servicesMax: 200, hostsMax: 50, readers: 2 };
  return allocateSharedTable({ ...size, salt: [planOf.length, 7], ...options });
}

/** Returns a table's observable state, excluding values that are specific to one process. */
function viewOf(table: RoutingTable): unknown {
  const hosts = ["0.test", "1.test", "2.test"];
  return {
    rows: [...table.rows()].map((row) => JSON.stringify(row)).toSorted(),
    hostnames: table.hostnamePage({ after: null, limit: 100 }),
    routes: hosts.map((host) => {
      const { candidates, ...rest } = table.explain(host, 0);
      // Equally near candidates are picked round-robin, and each table is at a different point in
      // the rotation.
      const picks = Array.from({ length: TURNS }, () => {
        const { candidate, reason } = table.pick(host, [], 0);
        return `${candidate?.key} ${reason}`;
      });
      return {
        ...rest,
        picks: new Set(picks),
        candidates: candidates.map(({ candidate }) => ({ ...candidate, ...NO_CELLS })),
      };
    }),
    counts: [table.machineCount, table.hostnameCount, table.stats.uncounted],
  };
}

type Step = (table: RoutingTable) => void;

const HERE = { region: "ams" };
const few = fc.nat({ max: 5 });
const change = fc.oneof(
  fc.record({ at: few, app: fc.nat({ max: 2 }), state: fc.boolean() }).map((one) => {
    return [machineRow(one.at, one.app, one.state ? "started" : "stopped")];
  }),
  fc.record({ at: few, app: fc.nat({ max: 2 }) }).map(({ at, app }) => machineRows(at, app)),
  fc.record({ at: few, port: few }).map(({ at, port }) => [serviceRow(at, port)]),
  fc.record({ at: few, app: fc.nat({ max: 2 }) }).map(({ at, app }) => [hostnameRow(at, app)]),
  few.map((at) => [nodeRow(at)]),
  fc.record({ at: few, isUp: fc.boolean() }).map(({ at, isUp }) => [checkRow(at, isUp)]),
);
const rows = fc.array(change, { maxLength: 8 }).map((changes) => changes.flat());
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 5, arbitrary: rows.map((some) => (table: RoutingTable) => feed(table, some)) },
  rows.map((some) => (table: RoutingTable) => {
    feed(
      table,
      some.map((row) => ({ ...row, row: null })),
    );
  }),
  rows.map((some) => (table: RoutingTable) => {
    table.apply({ kind: "reset", reason: "a test" });
    feed(table, some);
    table.apply({ kind: "caughtUp", watermark: WATERMARK });
  }),
  fc.record({ nodeId: few.map(String), rttMs: fc.nat({ max: 90 }) }).map(({ nodeId, rttMs }) => {
    return (table: RoutingTable) => table.sampleRtt({ nodeId }, rttMs);
  }),
);
const steps = fc.array(step, { maxLength: 8 });

/**
 * Fills a table with every kind of string, address and field, and then deletes some rows to leave
 * freed memory.
 */
function fillWithAll(table: RoutingTable): void {
  const addresses = ["10.0.0.9:80", "[fdaa::7b:2]:8080", "[::ffff:10.0.0.1]:80", "example.test:80"];
  feed(table, [
    ...[0, 1, 2, 3, 4, 5].flatMap((at) => [nodeRow(at), ...machineRows(at, at % 2)]),
    ...[0, 1, 2].map((at) => hostnameRow(at, at % 2)),
    ...addresses.map((address, at) => {
      const limits = { soft_limit: 0, hard_limit: 2 ** 40 };
      const row = { machine_id: `m${at}`, name: "api", protocol: "https", address, ...limits };
      return changeOf("services", [`m${at}`, "api"], row);
    }),
    changeOf("apps", ["app0"], { id: "app0", default_service: "api" }),
    changeOf("hostnames", ["*.größe.test"], { app_id: "größe 大", service: "größe 大/web" }),
    checkRow(1, true),
    checkRow(3, false),
  ]);
  table.sampleRtt({ nodeId: "2" }, 7.25);
  feed(table, [changeOf("machines", ["m4"], null), changeOf("hostnames", ["2.test"], null)]);
}

function feed(table: RoutingTable, some: readonly RowChange[]): void {
  table.apply({ kind: "rows", rows: some, watermark: WATERMARK });
}

function machineRows(at: number, app: number, region = "ams"): RowChange[] {
  return [machineRow(at, app, "started", region), serviceRow(at, at)];
}

function machineRow(at: number, app: number, state: string, region = "ams"): RowChange {
  const row = { id: `m${at}`, app_id: `app${app}`, node_id: String(at), region, state };
  return changeOf("machines", [`m${at}`], row);
}

function serviceRow(at: number, port: number): RowChange {
  const row = {
    protocol: "http",
    address: `10.0.0.1:${8000 + port}`,
    soft_limit: 1,
    hard_limit: 2,
  };
  return changeOf("services", [`m${at}`, "web"], { machine_id: `m${at}`, name: "web", ...row });
}

function hostnameRow(at: number, app: number): RowChange {
  const service = at === 1 ? "web" : null;
  return changeOf("hostnames", [`${at}.test`], { app_id: `app${app}`, service });
}

function nodeRow(at: number): RowChange {
  const id = String(at);
  const row = { id, actor_id: `node-${at}`, region: "ams", kind: "worker" };
  return changeOf("nodes", [id], { ...row, latitude: at * 10, longitude: null });
}

function checkRow(at: number, isUp: boolean): RowChange {
  const status = isUp ? "passing" : "critical";
  return changeOf("checks", [`m${at}`, "web", "up"], { service: "web", name: "up", status });
}

function changeOf(table: string, key: string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "a", version: 1 };
}

/** Masks the slot numbers, which differ between tables. */
const NO_CELLS = { cell: 0, generation: 0, hostCell: 0 };
/** Number of picks, divisible by every possible number of tied candidates (up to 6). */
const TURNS = 60;
const WATERMARK = { databaseId: "d", dbVersion: 1 };
