/** Tests how the quarantine handles, at startup, the files left by the previous process. */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { newStallId, stallFile, writeStall } from "#watchdog/stall-files.ts";
import type { StallReport } from "#watchdog/types.ts";
import { PROXY_METRICS } from "../../data-plane/metrics.ts";
import { QuarantineStore } from "./quarantine-store.ts";

const ROW = { what: "row", actor: "w", version: 7, table: "machines", key: "m1", app: "shop" };
let stateFolder: string;
let lines: { readonly event: string; readonly [name: string]: unknown }[];
let stores: QuarantineStore[];

beforeEach(() => {
  stateFolder = mkdtempSync(join(tmpdir(), "patina-quarantine-"));
  [lines, stores] = [[], []];
});

afterEach(async () => {
  for (const store of stores) await store.stop();
  rmSync(stateFolder, { recursive: true, force: true });
});

test.each(["", '{"format":1,"id":', "[]", "\0".repeat(100)])(
  "a damaged stall report (%j) is renamed with a warning, and later reports are still processed",
  async (text) => {
    const now = Date.now();
    const damaged = stallFile(stateFolder, newStallId(new Date(now - 2_000), 1, "main"));
    mkdirSync(join(stateFolder, "stalls"));
    writeFileSync(damaged, text);
    await writeStall(stateFolder, evidence(now - 1_000), 20);
    const store = await open();
    expect(store.state.holds).toMatchObject([{ change: { key: "m1", version: 7 } }]);
    expect(lines.filter(({ event }) => event === "evidence-damaged")).toMatchObject([
      { level: "warn", file: damaged, aside: `${damaged}.damaged` },
    ]);
    expect(readFileSync(`${damaged}.damaged`, "utf8")).toBe(text);
    // A restart does not repeat the warning.
    await store.stop();
    await open();
    expect(lines.filter(({ event }) => event === "evidence-damaged")).toHaveLength(1);
  },
);

test("a release is reported once it is saved, and as a problem if the save fails", async () => {
  const now = Date.now();
  await writeStall(stateFolder, evidence(now - 2_000), 20);
  const other = { ...evidence(now - 1_000), breadcrumb: { ...ROW, actor: "x", key: "m2" } };
  await writeStall(stateFolder, other, 20);
  const store = await open();
  const release = (id: string) => store.run({ kind: "quarantine", action: "release", id });
  const file = join(stateFolder, "quarantine.json");
  expect(await release("c1")).toMatchObject({ id: "c1" });
  expect(readFileSync(file, "utf8")).not.toContain('"c1"');
  mkdirSync(`${file}.tmp`);
  expect(await release("c2")).toMatchObject({ isUnsaved: true });
});

test("a truncated quarantine file is renamed, and the state is rebuilt from the stall reports", async () => {
  const now = Date.now();
  const other = { ...ROW, key: "m2", version: 8 };
  await writeStall(stateFolder, evidence(now - 2_000), 20);
  await writeStall(stateFolder, { ...evidence(now - 1_000), breadcrumb: other }, 20);
  const first = await open();
  const { state } = first;
  await first.stop();
  // Two changes written by one replica (origin) caused stalls, so all of that replica's changes are
  // quarantined.
  expect(state.origins).toMatchObject([{ actorId: "w" }]);
  const file = join(stateFolder, "quarantine.json");
  const cut = readFileSync(file, "utf8").slice(0, 100);
  writeFileSync(file, cut);
  lines = [];
  expect((await open()).state).toEqual(state);
  expect(lines.map(({ event }) => event)).toContain("quarantine-file-damaged");
  expect(lines.find(({ event }) => event === "origin-held")).toMatchObject({ actorId: "w" });
  expect(readFileSync(`${file}.damaged`, "utf8")).toBe(cut);
});

test("the retention limit for stall reports also applies to damaged ones", async () => {
  const folder = join(stateFolder, "stalls");
  mkdirSync(folder);
  for (let at = 0; at < 9; at++)
    writeFileSync(join(folder, `2026010${at}-1-main.json.damaged`), "");
  await writeStall(stateFolder, evidence(Date.now()), 3);
  const damaged = readdirSync(folder).filter((name) => name.endsWith(".damaged"));
  expect(damaged.toSorted()).toEqual([6, 7, 8].map((at) => `2026010${at}-1-main.json.damaged`));
});

test("a stall report is processed even if the clock was set back after the previous one", async () => {
  const now = Date.now();
  await writeStall(stateFolder, evidence(now), 20);
  const first = await open();
  await first.stop();
  await writeStall(
    stateFolder,
    { ...evidence(now - 60_000), breadcrumb: { ...ROW, key: "m2" } },
    20,
  );
  const { holds } = (await open()).state;
  expect(holds.map(({ change }) => change.key)).toEqual(["m1", "m2"]);
});

test("files from an earlier release are migrated completely, without processing their stall reports again", async () => {
  writeFileSync(join(stateFolder, "quarantine.json"), FROZEN);
  const older = join(stateFolder, "held-changesets.json");
  writeFileSync(older, HELD_CHANGESETS);
  const idOf = (loop: string, at: string): string => `20260101T00000000${at}Z-12-${loop}`;
  const crumb = { what: "changeset", actor: "w", version: 9, table: "apps" };
  // Write the last stall report that each old-format file had processed, followed by one new report
  // of each kind.
  for (const [loop, at, breadcrumb] of [
    ["main", "0", ROW],
    ["store", "5", crumb],
    ["main", "3", { ...ROW, key: "m2" }],
    ["store", "6", crumb],
  ] as const) {
    const id = idOf(loop, at);
    await writeStall(stateFolder, { ...evidence(Date.now()), id, loop, breadcrumb }, 20);
  }
  const store = await open();
  expect(store.answer({ kind: "quarantine", action: "list", id: "" })).toMatchObject({
    holds: [{ id: "c1", stalls: 1 }, { change: { key: "m2" } }],
    changesets: [
      { id: "s1", version: 8 },
      { id: "s2", version: 9, stalls: 2 },
    ],
  });
  await store.stop();
  expect(existsSync(older)).toBe(false);
  expect((await open()).state).toEqual(store.state);
});

test("a file of 0.1 with the field `frozen` loads with its holds", async () => {
  const file = join(stateFolder, "quarantine.json");
  writeFileSync(file, FROZEN);
  const store = await open();
  expect(store.state.holds).toMatchObject([{ id: "c1", change: { key: "m1", version: 7 } }]);
});

async function open(): Promise<QuarantineStore> {
  const store = new QuarantineStore({
    stateFolder,
    holdMs: 3_600_000,
    log: createLogger({
      level: "info",
      nowMs: () => 0,
      write: (line) => void lines.push(JSON.parse(line) as (typeof lines)[0]),
    }),
    metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
    onChange: () => undefined,
  });
  await store.processStallReports();
  stores.push(store);
  return store;
}

function evidence(timeMs: number): StallReport {
  const time = new Date(timeMs);
  return {
    format: 1,
    id: newStallId(time, 1, "main"),
    kind: "stall",
    time: time.toISOString(),
    pid: 1,
    loop: "main",
    phase: "apply",
    action: "bounce",
    budgetMs: 1_000,
    silentMs: 1_100,
    misses: 11,
    stack: { kind: "native", reason: "none", thread: null },
    error: null,
    breadcrumb: ROW,
    lastBreadcrumbs: [ROW],
    loops: [],
    resources: {},
    threads: [],
    configHash: "",
  };
}

/** `quarantine.json` as written by the first release. */
const FROZEN = `{
  "format": 1,
  "nextId": 2,
  "lastStallId": "20260101T000000000Z-12-main",
  "holds": [
    {
      "id": "c1",
      "change": { "actorId": "w", "version": 7, "table": "machines", "key": "m1", "app": "shop" },
      "isDown": false,
      "previous": { "id": "m1", "region": "lo" },
      "stallId": "20260101T000000000Z-12-main",
      "heldMs": 1767225600000,
      "expiresMs": 9007199254740991,
      "stalls": 1
    }
  ],
  "origins": [],
  "blamed": [],
  "cautiousUntil": null,
  "images": [],
  "frozen": { "stallId": "20260101T000000000Z-12-main", "sinceMs": 1767225600000, "peers": 6 }
}
`;

/** `held-changesets.json` as written by an earlier release. */
const HELD_CHANGESETS = `{
  "format": 1,
  "nextId": 3,
  "lastStallId": "20260101T000000005Z-12-store",
  "blamed": [
    {
      "id": "s1",
      "actorId": "w",
      "version": 8,
      "table": "machines",
      "stallId": "20260101T000000004Z-12-replica",
      "stalls": 2,
      "heldMs": 1767225600000,
      "expiresMs": 9007199254740991,
      "isHeld": true
    },
    {
      "id": "s2",
      "actorId": "w",
      "version": 9,
      "table": "apps",
      "stallId": "20260101T000000005Z-12-store",
      "stalls": 1,
      "heldMs": 1767225600000,
      "expiresMs": 9007199254740991,
      "isHeld": false
    }
  ]
}
`;
