/**
 * Tests what an edge publishes about its region to the global cluster, and when, using a fake
 * routing table.
 */
import { expect, test } from "vitest";
import { guardColumn } from "#model/rows/route-guards.ts";
import { ROOM, type Room } from "./global-rows.ts";
import type { StreamNumber, TableRow } from "../types.ts";
import type { PublishedTable } from "./region-comparison.ts";
import type { NameKey, NameRow } from "./region-names.ts";
import {
  RegionSummary,
  type RegionEdge,
  type RegionSource,
  type SummaryOutput,
} from "./region-summary.ts";

test("the edge with the lowest hash among those that are up in both the regional and the global cluster publishes the region's summary", () => {
  const edges = [edgeOf("b"), edgeOf("c"), edgeOf("a", { isCurrent: false })];
  const reported = ["b", "c"].map((node) => {
    const { summary } = new Region({ node, edges, apps: ["shop"] });
    summary.tick(0);
    return [node, summary.query !== null];
  });
  expect(reported).toEqual([
    ["b", true],
    ["c", false],
  ]);
});

test("an edge treats itself as up, even if the clusters report it as not current", () => {
  const { summary } = new Region({
    node: "b",
    edges: [edgeOf("b", { isCurrent: false }), edgeOf("a")],
  });
  summary.tick(0);
  expect(summary.query).not.toBeNull();
});

test("an edge that is not listed in any cluster yet still publishes its region's summary", () => {
  const { summary } = new Region({ edges: [] });
  summary.tick(0);
  expect(summary.query).not.toBeNull();
});

test("an edge from another region in the regional cluster is never chosen as publisher, and is reported once", () => {
  const edges = [edgeOf("a", { region: "syd" }), edgeOf("b")];
  const region = new Region({ node: "b", edges });
  region.summary.tick(0);
  expect(region.summary.next()).toEqual([{ kind: "mixed", edge: edges[0] }]);
  expect(region.summary.query).not.toBeNull();
  region.summary.tick(1_000);
  expect(region.summary.next()).toEqual([]);
  region.setEdges([edgeOf("b")]);
  region.summary.tick(2_000);
  region.setEdges(edges);
  region.summary.tick(3_000);
  expect(region.summary.next()).toEqual([{ kind: "mixed", edge: edges[0] }]);
});

test.each(["old", "not in use"])(
  "an edge whose routing table is %s publishes and removes nothing",
  (why) => {
    const region = new Region({ apps: ["shop"], isInUse: why !== "not in use" });
    const { summary } = region;
    summary.setCurrent(why !== "old");
    summary.tick(0);
    expect(summary.hasUpdates).toBe(false);
    region.setApps([]);
    region.name("shop.test", null);
    expect([summary.hasUpdates, region.drain()]).toEqual([false, []]);

    summary.setCurrent(true);
    region.isInUse = true;
    region.setApps(["shop"]);
    summary.tick(1_000);
    expect(region.drain()).toEqual([hasRoom("shop")]);
  },
);

test("an edge publishes a full summary first, then only changes, and the missing rows again on request", () => {
  const region = new Region({ apps: ["shop", "gateways/syd", "behind/syd"] });
  region.name("shop.test", "shop");
  const { summary } = region;
  summary.tick(0);
  const names = [nameOf("shop.test", "shop")];
  expect(region.drain()).toEqual([hasRoom("shop"), { kind: "names", rows: names }]);
  expect([summary.hasUpdates, summary.next()]).toEqual([false, []]);

  region.setApps(["shop", "blog"]);
  region.name("blog.test", "blog");
  region.name("shop.test", null);
  expect(summary.hasUpdates).toBe(true);
  expect(summary.next()).toEqual([
    { kind: "room", apps: ["blog"], room: ROOM.some },
    { kind: "names", rows: [nameOf("blog.test", "blog"), nameOf("shop.test", null)] },
  ]);

  region.room("shop", ROOM.some);
  summary.compareAgain();
  expect(region.watch(1_000)).toEqual([
    hasRoom("blog"),
    { kind: "names", rows: [nameOf("blog.test", "blog")] },
  ]);
});

test("an edge compares all rows when it is again chosen to publish for its region", () => {
  const region = new Region({ node: "a", edges: [edgeOf("a")], apps: ["shop"] });
  region.publishAll();
  region.room("shop", ROOM.some);
  region.setEdges([edgeOf("b"), edgeOf("a")]);
  region.summary.tick(1_000);
  region.setApps([]);
  expect(region.summary.next()).toEqual([]);
  region.setEdges([edgeOf("b", { isCurrent: false }), edgeOf("a")]);
  region.summary.tick(2_000);
  expect(region.drain()).toEqual([{ kind: "forget", apps: ["shop"] }]);
});

test("a region publishes a guard only while the global row of an app lacks one of its rules", () => {
  const region = new Region({});
  const guardsOf = (outputs: readonly SummaryOutput[]) =>
    outputs
      .flatMap((output) => ("rows" in output ? output.rows : []))
      .filter(({ key, row }) => String(key[0]).includes("@guard") && row !== null)
      .map(({ key }) => key[0]);
  const closed = guardColumn(["ip_allow"]);
  region.settings(closed, 0);
  region.summary.tick(0);
  expect(guardsOf(region.drain())).toEqual([]);
  region.settings(closed, 1);
  expect(guardsOf(region.summary.next())).toEqual([]);
  region.settings("{}", 1);
  expect(guardsOf(region.summary.next())).toEqual(["settings/@guard/shop/regions/ams/"]);
});

test("in a partitioned region, an edge adds its summary rows and keeps those that the other side has published", () => {
  const apart = edgeOf("b", { isCurrent: false, isApart: true });
  const region = new Region({ edges: [edgeOf("a"), apart], apps: ["shop"] });
  region.name("shop.test", "shop");
  region.name("moved.test", "old");
  region.name("moved.test", "new", 1, "region/ams");
  expect(region.watch(1_000)).toEqual([
    { kind: "room", apps: ["shop"], room: ROOM.some },
    { kind: "names", rows: [nameOf("shop.test", "shop")] },
  ]);
  region.room("new", ROOM.some);
  region.name("new.test", "new", 1, "region/ams");
  region.name("moved.test", "newer", 1, "region/ams");
  expect(region.watch(120_000)).toEqual([]);
  region.room("shop", ROOM.none);
  expect(region.watch(7_000)).toEqual([{ kind: "room", apps: ["shop"], room: ROOM.some }]);
});

test.each([
  { end: "heals", isCurrent: true, quietMs: 29_000 },
  { end: "ends because the other edge is down", isCurrent: false, quietMs: 0 },
])("an edge deletes obsolete rows $quietMs ms after a split $end", ({ isCurrent, quietMs }) => {
  const apart = edgeOf("a", { isCurrent: false, isApart: true });
  const region = new Region({ node: "b", edges: [edgeOf("b"), apart] });
  region.room("gone", ROOM.some);
  expect(region.watch(1_000)).toEqual([]);
  region.setEdges([edgeOf("b"), edgeOf("a", { isCurrent })]);
  expect(region.watch(quietMs)).toEqual([]);
  expect(region.watch(1_000)).toEqual([{ kind: "forget", apps: ["gone"] }]);
});

test("apps that lost their last machine are published before apps that gained one", () => {
  const region = new Region({ apps: ["gone", "stays"] });
  region.publishAll();
  region.setApps(["stays", "new"]);
  expect(region.summary.next()).toEqual([
    { kind: "room", apps: ["gone"], room: ROOM.none },
    { kind: "room", apps: ["new"], room: ROOM.some },
  ]);
});

test("an app that loses and regains its machines between two writes is not published as changed", () => {
  const region = new Region({ apps: ["shop"] });
  region.publishAll();
  region.setApps([]);
  expect(region.summary.hasUpdates).toBe(true);
  region.setApps(["shop"]);
  expect([region.summary.hasUpdates, region.summary.next()]).toEqual([false, []]);
});

test("changes in app capacity are published at most every 5 s, and only if the value differs", () => {
  const region = new Region({ apps: ["shop", "blog"] });
  const { summary } = region;
  const reported: [atMs: number, output: unknown][] = [];
  for (let atMs = 0; atMs <= 20_000; atMs += 1_000) {
    if (atMs === 6_000) region.full = ["shop", "unknown"];
    if (atMs === 11_000) region.full = ["blog"];
    if (atMs === 12_000) region.full = ["shop"];
    summary.tick(atMs);
    for (const output of region.drain()) reported.push([atMs, output]);
  }
  expect(reported).toEqual([
    [0, hasRoom("blog", "shop")],
    [10_000, { kind: "room", apps: ["shop"], room: ROOM.full }],
  ]);
  region.full = ["blog"];
  summary.tick(21_000);
  summary.tick(25_000);
  expect(summary.next()).toEqual([
    { kind: "room", apps: ["blog"], room: ROOM.full },
    { kind: "room", apps: ["shop"], room: ROOM.some },
  ]);
});

test("a hostname conflict with another region is reported once, and again only if it recurs after being resolved", () => {
  const region = new Region({});
  region.publishAll();
  const claimed = {
    kind: "claimed",
    ours: nameOf("shop.test", "ours"),
    theirs: nameOf("shop.test", "theirs").row,
  };
  region.name("shop.test", "theirs", 1);
  region.name("shop.test", "ours");
  expect(region.watch(20_000)).toEqual([
    { kind: "names", rows: [nameOf("shop.test", "ours")] },
    claimed,
  ]);
  // The conflicting row arrives a second time and must not be reported again.
  region.name("shop.test", "theirs", 1);
  expect(region.watch(20_000)).toEqual([]);

  region.name("shop.test", "ours", 1);
  expect(region.watch(20_000)).toEqual([{ kind: "unclaimed", name: "shop.test" }]);
  region.name("shop.test", "theirs", 1);
  expect(region.watch(20_000)).toEqual([claimed]);
});

test.each<[string, (region: Region) => void]>([
  ["this region takes the other's definition", (region) => region.name("shop.test", "theirs")],
  ["this region deletes the hostname", (region) => region.name("shop.test", null)],
  ["another edge becomes the publisher", ({ summary }) => summary.setCurrent(false)],
])("a conflict that precedes the edge's start is reported, and ends when %s", (_name, act) => {
  const region = new Region({});
  region.name("shop.test", "theirs", 1);
  region.name("shop.test", "ours");
  expect(region.watch(20_000)).toMatchObject([{ kind: "claimed" }]);
  act(region);
  expect(region.watch(20_000)).toContainEqual({ kind: "unclaimed", name: "shop.test" });
});

test("a region republishes its hostname as soon as another region releases that hostname", () => {
  const region = new Region({});
  region.publishAll();
  region.name("shop.test", "theirs", 1);
  region.name("shop.test", "ours");
  region.watch(20_000);
  region.name("shop.test", null, 1);
  expect(region.watch(0)).toEqual([{ kind: "names", rows: [nameOf("shop.test", "ours")] }]);
});

test("a hostname that another edge keeps deleting is republished with backoff", () => {
  const region = new Region({});
  region.name("shop.test", "ours");
  region.name("shop.test", "ours", 1, "region/ams");
  region.publishAll();
  const publishedAtSeconds: number[] = [];
  region.name("shop.test", null, 1);
  for (let second = 0; second < 60; second += 1) {
    if (region.watch(1_000).length === 0) continue;
    publishedAtSeconds.push(second);
    region.name("shop.test", "ours", 1, "region/ams");
    region.name("shop.test", null, 1);
  }
  expect(publishedAtSeconds).toEqual([0, 11, 32]);
});

test("a hostname is not republished or reported as a conflict while its row may still be in transit", () => {
  const region = new Region({});
  region.publishAll();
  region.name("shop.test", "ours");
  expect(region.watch(4_000)).toEqual([{ kind: "names", rows: [nameOf("shop.test", "ours")] }]);
  region.name("shop.test", "ours", 1);
  expect(region.watch(20_000)).toEqual([]);
});

test("a row that never appears in the global cluster is republished with exponential backoff", () => {
  const region = new Region({});
  region.publishAll();
  region.name("shop.test", "ours");
  const toldAfterMs: number[] = [];
  for (let second = 0; second < 240; second += 1) {
    if (region.watch(1_000).length > 0) toldAfterMs.push(second);
  }
  expect(toldAfterMs).toEqual([0, 5, 15, 35, 75, 135, 195]);
});

test("a deleted hostname is published as deleted, even though the routing table falls back to the global cluster's copy", () => {
  const region = new Region({});
  region.name("shop.test", "ours");
  region.name("shop.test", "ours", 1, "region/ams");
  region.publishAll();
  region.uncover("shop.test");
  expect(region.watch(0)).toEqual([{ kind: "names", rows: [nameOf("shop.test", null)] }]);
});

test("stale rows that another edge published for this region are corrected", () => {
  const region = new Region({ apps: ["shop"] });
  region.name("blog.test", "blog");
  region.publishAll();
  region.name("blog.test", "other", 1, "region/ams");
  region.name("gone.test", "other", 1, "region/ams");
  region.name("theirs.test", "other", 1, "region/syd");
  region.room("shop", ROOM.none);
  region.room("gone", ROOM.some);
  expect(region.watch(5_000)).toEqual([]);
  expect(region.watch(1_000)).toEqual([
    { kind: "room", apps: ["gone"], room: ROOM.none },
    { kind: "room", apps: ["shop"], room: ROOM.some },
    { kind: "names", rows: [nameOf("blog.test", "blog"), nameOf("gone.test", null)] },
  ]);
  region.name("blog.test", "blog", 1, "region/ams");
  region.name("gone.test", null, 1);
  region.room("shop", ROOM.some);
  region.room("gone", ROOM.none);
  expect(region.watch(60_000)).toEqual([]);
});

test("global rows about apps in other regions trigger no writes", () => {
  const region = new Region({});
  region.publishAll();
  region.room("shop", ROOM.some, "syd");
  expect(region.watch(20_000)).toEqual([]);
});

interface Given {
  readonly node?: string;
  readonly edges?: readonly RegionEdge[];
  readonly apps?: readonly string[];
  readonly isInUse?: boolean;
}

/** A fake routing table for one up-to-date edge of the region. */
class Region implements RegionSource {
  readonly region = this;
  readonly #rooms = new Map<string, TableRow["row"]>();
  readonly #owners = new Map<string, string>();
  isInUse: boolean;
  readonly summary: RegionSummary;
  full: readonly string[] = [];
  #edges: readonly RegionEdge[];
  #apps: ReadonlySet<string>;
  /** Hostnames by stream: first the regional cluster's, then the global cluster's. */
  readonly #names = [new Map<string, NameRow>(), new Map<string, NameRow>()] as const;
  #nowMs = 0;

  constructor({ node = "a", edges = [edgeOf(node)], apps = [], isInUse = true }: Given) {
    this.isInUse = isInUse;
    this.#edges = edges;
    this.#apps = new Set(apps);
    this.summary = new RegionSummary({ region: "ams", node, table: this });
    this.summary.setCurrent(true);
  }

  edges = (): readonly RegionEdge[] => this.#edges;
  hasApp = (): boolean => true;
  hasLocal = (app: string): boolean => this.#apps.has(app);
  isFull = (app: string): boolean => this.full.includes(app);
  dependsOnLoad = this.hasLocal;
  guardedRules = (): string[] => [];

  scan(table: PublishedTable): IteratorObject<string> {
    return table === "patina_region_apps" ? this.#apps.values() : this.#rows(table, 0).keys();
  }

  #rows(table: PublishedTable, stream: StreamNumber): Map<string, TableRow["row"]> {
    if (table === "patina_region_apps") return this.#rooms;
    const names = [...this.#names[stream]].filter(([, name]) => name.table === table && name.row);
    return new Map(
      names.map(([id, { row }]) => [id, { ...row, node_id: this.#owners.get(id) ?? "" }]),
    );
  }

  /** Completes the comparison, if there is one, and returns everything that was published. */
  drain(): SummaryOutput[] {
    const outputs = [...this.summary.next()];
    for (let query; (query = this.summary.query) !== null;) {
      const isOwnedOnly = query.kind === "owned" && query.table !== "patina_region_apps";
      const rows = [...this.#rows(query.table, 1)].filter(
        ([, row]) => !isOwnedOnly || row["node_id"] === "region/ams",
      );
      this.summary.pageRead(query, { rowsById: new Map(rows) });
      outputs.push(...this.summary.next());
    }
    return outputs;
  }

  rowsOfBoth({ key }: NameKey): ReturnType<RegionSource["rowsOfBoth"]> {
    const [ours, theirs] = this.#names.map((names) => names.get(String(key[0]))?.row ?? null);
    return [ours ?? null, theirs ?? null];
  }

  setEdges(edges: readonly RegionEdge[]): void {
    this.#edges = edges;
  }

  /** Sets the apps that have a machine in the region. */
  setApps(apps: readonly string[]): void {
    const before = this.#apps;
    this.#apps = new Set(apps);
    for (const app of this.#apps) if (!before.has(app)) this.summary.appChanged(app, true);
    for (const app of before) if (!this.#apps.has(app)) this.summary.appChanged(app, false);
  }

  /** Delivers a hostname row on one stream. A null `app` deletes the hostname. */
  name(hostname: string, app: string | null, stream: StreamNumber = 0, owner = "region/syd"): void {
    const name = nameOf(hostname, app);
    this.#names[stream].set(hostname, name);
    if (stream === 1) this.#owners.set(hostname, owner);
    const row = name.row && { ...name.row, node_id: stream === 0 ? "worker" : owner };
    this.summary.rowChanged({ ...name, row }, stream);
  }

  /** Delivers the row of the app `shop` on one stream. */
  settings(settings: string, stream: StreamNumber): void {
    const name = { table: "apps", key: ["shop"], row: { settings, node_id: "region/syd" } };
    this.summary.rowChanged(name, stream);
    this.#names[stream].set("shop", name);
  }

  /**
   * Deletes a hostname from the regional cluster, so that the table falls back to the shadowed
   * global row.
   */
  uncover(hostname: string): void {
    this.#names[0].delete(hostname);
    const name = this.#names[1].get(hostname);
    if (name !== undefined) this.summary.rowChanged(name, 1);
  }

  /** Delivers the global cluster's row for an app's capacity in a region. */
  room(app: string, room: Room, region = "ams"): void {
    const key = [app, region];
    if (region === "ams") this.#rooms.set(app, { room });
    this.summary.rowChanged({ table: "patina_region_apps", key, row: { room } }, 1);
  }

  publishAll(): void {
    this.summary.tick(this.#nowMs);
    expect(this.summary.query).not.toBeNull();
    this.drain();
  }

  /** Advances the clock and returns everything that was published in that time. */
  watch(forMs: number): readonly SummaryOutput[] {
    const reported = [...this.summary.next()];
    for (const endMs = this.#nowMs + forMs; this.#nowMs < endMs;) {
      this.#nowMs += 1_000;
      this.summary.tick(this.#nowMs);
      reported.push(...this.drain());
    }
    return reported;
  }
}

function hasRoom(...apps: string[]): SummaryOutput {
  return { kind: "room", apps, room: ROOM.some };
}

function edgeOf(id: string, differs: Partial<RegionEdge> = {}): RegionEdge {
  return { id, region: "ams", isCurrent: true, isApart: false, ...differs };
}

function nameOf(hostname: string, app: string | null): NameRow {
  const row = app === null ? null : { hostname, app_id: app, service: null };
  return { table: "hostnames", key: [hostname], row };
}
