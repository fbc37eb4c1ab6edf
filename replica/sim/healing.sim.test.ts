/** With the default timing, a cluster recovers within 15 s of virtual time after a partition heals. */
import { expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { type HealingStory, timeHealing } from "./healing-fixture.ts";

const TARGET_MS = 15_000;
const SEEDS = IS_FULL ? 6 : 1;

/** The outages end while connections are blocked, while members are suspect, and after they are down. */
const STORIES: Readonly<Record<string, Omit<HealingStory, "seed">>> = {
  "two replicas, 20 s": { replicas: 2, separated: 1, outageMs: 20_000 },
  "two replicas, 10 minutes": { replicas: 2, separated: 1, outageMs: 600_000 },
  "one of ten, 45 s": { replicas: 10, separated: 1, outageMs: 45_000 },
  "two halves, 75 s after loss": { replicas: 6, separated: 3, outageMs: 75_000, isAfterLoss: true },
  "two halves, 10 minutes one way": {
    replicas: 4,
    separated: 2,
    outageMs: 600_000,
    isOneWay: true,
  },
  "two halves with dead members, 90 s": { replicas: 6, separated: 3, dead: 4, outageMs: 90_000 },
  ...(IS_FULL && {
    "two halves of 30, 2 minutes": { replicas: 30, separated: 15, outageMs: 120_000 },
    "one of 30, 2 minutes": { replicas: 30, separated: 1, outageMs: 120_000 },
  }),
};

test.each(Object.entries(STORIES))("a healed partition converges within 15 s: %s", (_, story) => {
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    expect(timeHealing({ ...story, seed }), `seed ${seed}`).toBeLessThanOrEqual(TARGET_MS);
  }
});
