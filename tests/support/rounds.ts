/**
 * Selects how many seeds or rounds a test runs. `npm test` runs a sample, `npm run test:full` runs
 * all of them, and an environment variable can set any number.
 */

/** Whether this is `npm run test:full`. */
export const IS_FULL = process.env["PATINA_TEST_FULL"] === "1";

/**
 * Returns the number of rounds to run. The environment variable `variable` overrides both defaults.
 */
export function roundsOf(
  variable: string,
  { usual, full }: { readonly usual: number; readonly full: number },
): number {
  return Number(process.env[variable] ?? (IS_FULL ? full : usual));
}
