/** Runs each outage scenario in its smallest cluster, with and without its protection. */
import { describe, expect, test } from "vitest";
import { REPLICAS_MIN } from "./outage-cluster.ts";
import { formatTimeline, OUTAGES, runOutage } from "./outages.ts";

/** The first failure of each scenario without its protection. */
const HARM: Readonly<Record<string, RegExp>> = {
  "stalling-change": /^expected within 20 s: every edge routes to the new app/,
  "nullable-column": /^the rollout has finished; it caused 1\d{3} changes/,
  "write-storm": /^expected within 2 s: every edge routes to the new app/,
  "lost-region": /^expected within 120 s: the other regions send their requests to nrt/,
  "checkpoint-restore": /^expected within 30 s: every edge routes to both/,
};

describe.each(OUTAGES)("the scenario $name", (outage) => {
  const run = { seed: 1, replicas: REPLICAS_MIN };

  test("passes with its protection", async () => {
    const timeline = await runOutage(outage, { ...run, isProtected: true });
    const failures = timeline.filter(({ isFailure }) => isFailure);
    expect(failures, formatTimeline(timeline)).toEqual([]);
  });

  test("fails without its protection", async () => {
    const timeline = await runOutage(outage, { ...run, isProtected: false });
    const failure = timeline.find(({ isFailure }) => isFailure);
    expect(failure?.text, formatTimeline(timeline)).toMatch(HARM[outage.name]!);
  });
});
