import * as fc from "fast-check";
import { expect, test } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import type { PurgeRow } from "../../../filters/cache/purge-messages.ts";
import type { Cluster } from "../../../config/host-role.ts";
import { PurgeLedger } from "./purge-ledger.ts";
import { createWriterId, printRecord, rowKeyOf, SLOTS } from "./purge-rows.ts";

const NOW_MS = Date.UTC(2026, 0, 1);
const WRITERS = [createWriterId(NOW_MS), createWriterId(NOW_MS)] as const;

test("an edge purges exactly the targets of each new row, and only for the row's app", () => {
  const ledger = new PurgeLedger();
  for (let seq = 1; seq <= 3 * SLOTS; seq++) {
    expect(ledger.hasApplied(idOf(seq))).toBe(false);
    expect(receive(ledger, rowOf(seq))).toEqual([`shop url /0/${seq}`]);
    expect(ledger.hasApplied(idOf(seq))).toBe(true);
  }
  expect(ledger.hasApplied({ ...idOf(1), app: "other" })).toBe(false);
});

test("an edge purges the whole app if a row was overwritten before it arrived", () => {
  expect(receive(new PurgeLedger(), rowOf(SLOTS))).toEqual([`shop url /0/${SLOTS}`]);
  expect(receive(new PurgeLedger(), rowOf(SLOTS + 1))).toEqual(["shop all "]);
});

test("a purge that arrives through both clusters is applied once", () => {
  const ledger = new PurgeLedger();
  expect(receive(ledger, rowOf(1), "regional")).toHaveLength(1);
  expect(receive(ledger, rowOf(1), "global")).toEqual([]);
});

test.each(["", "[", '{"seq":2}', '{"seq":2,"targets":[["regex","a"]]}', '{"targets":[]}'])(
  "the unreadable record %j purges the whole app",
  (record) => {
    expect(receive(new PurgeLedger(), { ...rowOf(2), record })).toEqual(["shop all "]);
  },
);

test("rows that exist at startup empty the cache once, and are confirmed only afterwards", () => {
  const ledger = new PurgeLedger();
  ledger.handle("regional", { kind: "start" }, NOW_MS);
  expect(receive(ledger, rowOf(1))).toEqual([]);
  expect(ledger.hasApplied(idOf(1))).toBe(false);
  expect(ledger.handle("regional", { kind: "caughtUp" }, NOW_MS)).toEqual({ kind: "reset" });
  expect(ledger.hasApplied(idOf(1))).toBe(true);
});

test("rows expire after 15 days, and only an earlier delete purges the app", () => {
  const ledger = new PurgeLedger();
  for (const seq of [1, 2]) receive(ledger, rowOf(seq));
  const [early, late] = [NOW_MS + 14 * DAY_MS, NOW_MS + 15 * DAY_MS];
  expect(ledger.expiredRows("regional", early, 10)).toEqual([]);
  expect(ledger.expiredRows("global", late, 10)).toEqual([]);
  expect(ledger.expiredRows("regional", late, 10)).toMatchObject([{ slot: 1 }, { slot: 2 }]);
  expect(receive(ledger, { ...rowOf(1), record: null }, "regional", early)).toEqual(["shop all "]);
  expect(receive(ledger, { ...rowOf(2), record: null }, "regional", late)).toEqual([]);
  expect(ledger.expiredRows("regional", late, 10)).toEqual([]);
});

test("no purge is lost or confirmed early, however rows are delayed, reordered or overwritten", async () => {
  const step = fc.oneof(
    { weight: 3, arbitrary: fc.record({ writer: fc.nat(1) }) },
    fc.record({ version: fc.nat(), cluster: fc.constantFrom<Cluster>("regional", "global") }),
  );
  await fc.assert(
    fc.property(fc.array(step, { size: "max", maxLength: 200 }), (steps) => {
      const ledger = new PurgeLedger();
      const written: { seq: number; writer: number }[] = [];
      const uncovered = new Set<string>();
      const deliver = ({ seq, writer }: (typeof written)[number], cluster: Cluster): void => {
        for (const purge of receive(ledger, rowOf(seq, writer), cluster)) {
          if (purge === "shop all ") uncovered.clear();
          uncovered.delete(purge);
        }
      };
      for (const next of steps) {
        if ("writer" in next) {
          const seq = written.filter(({ writer }) => writer === next.writer).length + 1;
          written.push({ seq, writer: next.writer });
          uncovered.add(`shop url /${next.writer}/${seq}`);
          continue;
        }
        if (written.length > 0) deliver(written[next.version % written.length]!, next.cluster);
        const confirmed = written.filter(({ seq, writer }) => ledger.hasApplied(idOf(seq, writer)));
        expect(
          confirmed.filter((one) => uncovered.has(`shop url /${one.writer}/${one.seq}`)),
        ).toEqual([]);
      }
      const lastByRow = new Map(written.map((one) => [`${one.writer} ${one.seq % SLOTS}`, one]));
      for (const last of lastByRow.values()) deliver(last, "global");
      expect([...uncovered]).toEqual([]);
    }),
  );
});

function idOf(seq: number, writer = 0) {
  return { app: "shop", writer: WRITERS[writer]!, seq };
}

function rowOf(seq: number, writer = 0): PurgeRow {
  const record = printRecord(seq, [["url", `/${writer}/${seq}`]]);
  return { ...rowKeyOf(idOf(seq, writer)), record };
}

function receive(
  ledger: PurgeLedger,
  row: PurgeRow,
  cluster: Cluster = "regional",
  nowMs = NOW_MS,
): string[] {
  const message = ledger.handle(cluster, { kind: "rows", rows: [row] }, nowMs);
  const purges = message?.kind === "purges" ? message.purges : [];
  return purges.map(({ app, kind, value }) => `${app} ${kind} ${value}`);
}
