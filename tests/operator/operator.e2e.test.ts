/** Runs three short cases, which cover every action. `npm run test:operator` runs more seeds. */
import { expect, test } from "vitest";
import type { ActionName } from "./actions.ts";
import { runScenario } from "./scenario.ts";

test.each<[ActionName[], number]>([
  [["rollback", "rename", "fill", "wipe"], 2],
  [["schema", "kill", "join", "clone"], 8],
  [["grow", "wipe"], 1],
])(
  "after the actions %j, every host has the acknowledged writes, and an edge routes them",
  async (actions, seed) => {
    const { failure } = await runScenario({ seed, actions, hasTraffic: true });
    expect(failure).toBeNull();
  },
  900_000,
);
