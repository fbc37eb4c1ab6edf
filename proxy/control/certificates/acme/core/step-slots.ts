/**
 * Sets how many hostnames can be in each step of the order schedule at the same time.
 *
 * A lookup of an unresponsive domain sends two queries in four seconds, and BIND works on each for ten.
 * One slot for lookups can therefore occupy five of its `recursive-clients`. Above 900 of those, BIND aborts
 * queries, so the five steps that query DNS must have fewer than 180 slots. Unbound allows 1,024 queries but
 * works on them for much longer, so the two steps that expect unresponsive domains have fewer still.
 */
import { FairSlots } from "./fair-slots.ts";
import type { RunningStep } from "./entry-state.ts";

export function createSlots(ordersMax: number): Record<RunningStep, FairSlots> {
  return {
    asking: new FairSlots(128),
    checking: new FairSlots(48),
    // The first checks of hostnames that an app adds together, which may all be unresponsive.
    importing: new FairSlots(40),
    "checking-slowly": new FairSlots(16),
    rechecking: new FairSlots(16),
    watching: new FairSlots(32),
    ordering: new FairSlots(ordersMax),
    retrying: new FairSlots(ordersMax),
    fetching: new FairSlots(8),
  };
}
