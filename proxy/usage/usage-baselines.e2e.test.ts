import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { UsageBaselines } from "./usage-baselines.ts";
import type { Totals } from "./usage-counters.ts";

test("UsageBaselines keeps an app's totals across processes, until another deletion or their expiry", async () => {
  using temporary = mkdtempDisposableSync(join(tmpdir(), "patina-baselines-"));
  const open = async (runId: string, requests: number, deletions: string[]) => {
    const values = { totals: { requests } as Totals, counters: [requests] };
    const measure = () => Promise.resolve(new Map([["shop", values]]));
    const baselines = new UsageBaselines({ directory: temporary.path, runId }, measure);
    await baselines.update(new Map([["shop", deletions]]));
    return baselines;
  };
  const first = { totals: { requests: 5 }, counters: [5] };
  expect((await open("a", 5, ["1"])).get("shop")).toEqual(first);
  expect((await open("a", 6, ["1"])).get("shop")).toEqual(first);
  expect((await open("b", 7, ["1"])).get("shop")).toEqual({ totals: first.totals });
  const second = await open("b", 8, ["1", "2"]);
  expect(second.get("shop").totals).toEqual({ requests: 8 });
  await second.clear(["shop"]);
  expect((await open("b", 9, ["1", "2"])).get("shop")).toEqual({});
});
