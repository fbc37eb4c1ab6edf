/** Tests that a long startup survives every timeout while it makes progress, and only then. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { openSupervised } from "./fixtures/supervised-edge.ts";
import { readStartup } from "./startup-file.ts";

test.each(["batches", "disk"] as const)(
  "a startup that blocks its thread reports its progress with %s, and is restarted only once it is stuck",
  async (load) => {
    const edge = openSupervised({}, { load, bootMs: 2_000 });
    const signal = (name: string): void => writeFileSync(join(edge.stateFolder, name), "");
    const line = await edge.line("starting");
    expect(line).toMatchObject({ step: "loading", elapsedMs: expect.any(Number) });
    expect(edge.lines.map(({ event }) => event)).not.toContain("edge-bounced");
    expect(readStartup(edge.stateFolder)).toMatchObject({ text: "loading" });
    signal("stuck");
    expect(await edge.line("edge-bounced")).toMatchObject({ wasReady: false });
    signal("loaded");
    await edge.line("edge-ready");
    expect(readStartup(edge.stateFolder)).toBeNull();
  },
);

test("an upgrade outlasts its timeout while the new process is loading", async () => {
  const edge = openSupervised({ upgradeStepLimitMs: 8_000 });
  const report = edge.upgrade({}, { load: "batches" });
  // The second line is logged after ten seconds.
  await Promise.race([edge.line("starting", 2), report]);
  writeFileSync(join(edge.stateFolder, "loaded"), "");
  expect(await report).toMatchObject({ outcome: "done" });
});

test.each([
  ["the supervisor", { bootSilenceLimitMs: 1_500 }, { slowAt: "loadingCode" }],
  ["the watchdog", {}, { slowAt: "booting", bootMs: 1_000 }],
] as const)(
  "after %s has killed a slow start, the next one gets longer limits",
  async (_by, config, fixture) => {
    const edge = openSupervised(config, fixture);
    expect(await edge.line("startup-limits-raised")).toMatchObject({ factor: 2 });
    expect(await edge.line("edge-bounced")).toMatchObject({ wasReady: false });
    await edge.line("edge-ready");
  },
);

test("the watchdog multiplies its startup limit by the supervisor's factor", async () => {
  const edge = openSupervised({}, { load: "batches", bootMs: 400 }, { stuck: "" });
  expect(await edge.line("edge-bounced", 1)).toMatchObject({ budgetMs: 400 });
  expect(await edge.line("startup-limits-raised", 2)).toMatchObject({ factor: 4 });
  expect(await edge.line("edge-bounced", 2)).toMatchObject({ budgetMs: 800 });
});

test("after an upgrade has timed out, the next one gets longer limits", async () => {
  const edge = openSupervised({ upgradeStepLimitMs: 1_500 });
  await edge.line("edge-ready");
  const upgrade = async () => (await edge.upgrade({}, { slowAt: "loadingCode" })).outcome;
  expect(await upgrade()).toBe("rolledBack");
  expect(await edge.line("startup-limits-raised")).toMatchObject({ factor: 2 });
  // A loaded computer may need a further doubling.
  let outcome = await upgrade();
  for (let retry = 0; retry < 3 && outcome !== "done"; retry++) outcome = await upgrade();
  expect(outcome).toBe("done");
});
