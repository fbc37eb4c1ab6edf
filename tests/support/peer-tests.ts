/**
 * Marks the tests that need a third-party program from `peer-catalog.ts`:
 *
 *     test("dig resolves an app", needs("dig"), async () => { ... });
 *     describe("with Pebble", needs("pebble"), () => { ... });
 *
 * No other registration is necessary. `npm run test:peers`, which CI runs, selects exactly these
 * tests and fails if a program is missing. `npm run test:full` runs those whose programs are
 * installed. `npm test` skips them, so that its result does not depend on what is installed.
 */
import { findPeerProblem, type PeerName } from "./peer-catalog.ts";
import { IS_FULL } from "./rounds.ts";

/** Whether a missing peer is a failure instead of a reason to skip. */
export const ARE_PEERS_REQUIRED = process.env["PATINA_TEST_PEERS"] === "1";

/** Returns the options for a test or suite that needs these peers. */
export function needs(...names: readonly PeerName[]): { tags: string[]; skip: boolean } {
  const tags = ["peers"];
  if (!ARE_PEERS_REQUIRED && !IS_FULL) return { tags, skip: true };
  const problems = names.flatMap((name) => findPeerProblem(name) ?? []);
  if (ARE_PEERS_REQUIRED && problems.length > 0) throw new Error(problems.join("\n"));
  return { tags, skip: problems.length > 0 };
}
