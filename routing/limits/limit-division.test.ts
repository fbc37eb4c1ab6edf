import * as fc from "fast-check";
import { expect, test } from "vitest";
import { demandOf, divideLimit, type Portion } from "./limit-division.ts";
import type { Usage } from "./limit-message.ts";

const usages = fc.array(
  fc.record({
    ticket: fc.nat(3),
    load: fc.nat(12),
    claim: fc.nat(2),
    isSkipping: fc.boolean(),
    isWaiting: fc.boolean(),
    isDraining: fc.constant(false),
  }),
  { minLength: 1, maxLength: 9 },
);

// Edges of different versions must compute the same division.
test("property: divideLimit equals handing out the limit one request at a time to the smallest portion", async () => {
  await fc.assert(
    fc.property(usages, fc.integer({ min: -2, max: 200 }), (all, limit) => {
      const portions = portionsOf(all);
      divideLimit(limit, portions);
      expect(portions).toEqual(divideOneByOne(limit, portionsOf(all)));
    }),
  );
});

function portionsOf(all: readonly Usage[]): Portion[] {
  return all.map((usage, at) => ({ edge: `edge-${at}`, usage, size: 0 }));
}

function divideOneByOne(limit: number, portions: Portion[]): Portion[] {
  const byTicket = portions.toSorted((one, other) => one.usage.ticket - other.usage.ticket);
  const claimsFirst = byTicket.toSorted(
    (one, other) => Math.sign(other.usage.claim) - Math.sign(one.usage.claim),
  );
  const steps: [Portion[], (usage: Usage) => number][] = [
    [byTicket, demandOf],
    [byTicket, ({ load, isSkipping }) => (isSkipping ? 2 * load + 1 : 0)],
    [byTicket, (usage) => 2 * demandOf(usage)],
    [claimsFirst, () => limit],
  ];
  let left = limit;
  for (const [line, capOf] of steps) {
    for (; left > 0; left -= 1) {
      const open = line.filter(({ size, usage }) => size < capOf(usage));
      if (open.length === 0) break;
      open.reduce((least, portion) => (portion.size < least.size ? portion : least)).size += 1;
    }
  }
  return portions;
}
