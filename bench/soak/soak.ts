/**
 * Measures whether hosts grow under mixed traffic and constant change. `--setup` selects `secure` (the
 * default) or `regions`. `--minutes N` sets the duration (default 120), of which the first half is warm-up.
 * `--speed N` multiplies the rates of traffic and churn.
 */
import type { Bench, BenchContext } from "../support/measure.ts";
import { REGIONS_FIGURES, soakRegions } from "./regions.ts";
import { SECURE_FIGURES, soakSecureHosts } from "./secure/secure.ts";

export const bench: Bench = {
  about: "growth of hosts in the second hour of deploys and new apps (--setup secure|regions)",
  defaultRuns: 1,
  figures: [],
  figuresFor: (flags) => setupOf(flags).figures,
  run: (context) =>
    setupOf(context.flags).run(context, {
      minutes: positiveFlag(context, "minutes", 120),
      speed: positiveFlag(context, "speed", 1),
    }),
};

function setupOf(flags: BenchContext["flags"]) {
  const name = flags.get("setup") ?? "secure";
  if (name === "secure") return { figures: SECURE_FIGURES, run: soakSecureHosts };
  if (name === "regions") return { figures: REGIONS_FIGURES, run: soakRegions };
  throw new Error("--setup must be secure or regions");
}

function positiveFlag({ flags }: BenchContext, name: string, byDefault: number): number {
  const value = Number(flags.get(name) ?? byDefault);
  if (value > 0 && Number.isFinite(value)) return value;
  throw new Error(`--${name} must be a positive number`);
}
