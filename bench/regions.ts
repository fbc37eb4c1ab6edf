/**
 * Regions with a cluster each: what a request between them costs, how soon they know of each other's
 * machines, what an edge holds of others, and what is lost with a region. `--case NAMES`, with commas,
 * takes some of them.
 */
import {
  describeResult,
  describeSample,
  type Bench,
  type BenchContext,
  type FigureResult,
  type Sample,
} from "./measure.ts";
import { bench as death } from "./regions/dead-region.ts";
import { bench as first } from "./regions/first-machine.ts";
import { bench as gossip } from "./regions/gossip.ts";
import { bench as last } from "./regions/last-machine.ts";
import { bench as size } from "./regions/size.ts";
import { bench as cpu } from "./regions/two-edges.ts";

const CASES: Readonly<Record<string, Bench>> = { cpu, first, last, size, gossip, death };

/** All cases. */
export const bench: Bench = {
  about: `regions with a cluster each; --case ${Object.keys(CASES).join()}`,
  figures: Object.values(CASES).flatMap(({ figures }) => figures),
  defaultRuns: 1,
  run,
  tell: ({ figures }) => figures.filter(isMeasured).map(describeResult).join("\n"),
};

/** Those of other cases are left out. */
function isMeasured({ median }: FigureResult): boolean {
  return Number.isFinite(median);
}

/** A case takes all its runs before the next begins: its processes are started once. */
async function* run(context: BenchContext): AsyncIterable<Sample> {
  const names = context.flags.get("case")?.split(",") ?? Object.keys(CASES);
  const strange = names.filter((name) => CASES[name] === undefined);
  if (strange.length > 0) {
    throw new Error(`no case ${strange.join()}; there are ${Object.keys(CASES).join()}`);
  }
  const merged: Sample[] = Array.from({ length: context.runs }, () => ({}));
  for (const name of names) {
    const one = CASES[name] as Bench;
    context.note(`${name}: ${one.about}`);
    await using stack = new AsyncDisposableStack();
    // Ended by a signal, too; disposing twice does nothing.
    context.stack.use(stack);
    let at = 0;
    for await (const sample of one.run({ ...context, stack })) {
      context.note(describeSample(one.figures, sample));
      merged[at] = { ...merged[at], ...sample };
      if (++at === context.runs) break;
    }
  }
  yield* merged;
}
