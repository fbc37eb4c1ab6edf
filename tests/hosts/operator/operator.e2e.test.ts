/** Runs short cases, which cover every action in the full suite. `npm run test:operator` runs more seeds. */
import { expect, test } from "vitest";
import { IS_FULL } from "../../support/rounds.ts";
import type { ActionName } from "./actions.ts";
import { runScenario } from "./scenario.ts";

type Case = [ActionName[], number];

/** The explorer and the tests of snapshots cover these faults more quickly. */
const RECOVERIES: Case[] = [
  [["grow", "wipe"], 1],
  [["reinstall", "rollback-two"], 2],
  [["rollback-early", "lose-source"], 4],
];

test.each<Case>([
  [["rollback", "rename", "fill", "wipe"], 2],
  [["schema", "kill", "join", "clone"], 8],
  ...(IS_FULL ? RECOVERIES : []),
])(
  "after the actions %j, every host has the acknowledged writes, and an edge routes them",
  async (actions, seed) => {
    const { failure } = await runScenario({ seed, actions, hasTraffic: true });
    expect(failure).toBeNull();
  },
  900_000,
);
