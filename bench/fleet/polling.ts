/** Waits for the stacks, at the same pace for all of them. */
import { setTimeout as sleep } from "node:timers/promises";

/** Waits for a step of a deploy. The pause is short and fixed, because it counts towards the result. */
export async function poll(what: string, isDone: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + LIMIT_MS;
  while (!(await isDone())) {
    if (performance.now() > deadlineMs) throw new Error(`timed out waiting for: ${what}`);
    await sleep(PAUSE_MS);
  }
}

/** Calls `action` for every item, with at most `limit` calls in progress. */
export async function forEachConcurrently<Item>(
  items: readonly Item[],
  limit: number,
  action: (item: Item) => Promise<unknown>,
): Promise<void> {
  const remaining = items.values();
  const work = async (): Promise<void> => {
    for (const item of remaining) await action(item);
  };
  await Promise.all(Array.from({ length: limit }, work));
}

/**
 * Calls `sample` until it has returned each of the machines' IDs, or until `signal` aborts. A load balancer
 * may always prefer a healthy machine's neighbour, so an abort is not an error.
 */
export async function waitUntilUsed<Machine extends { readonly id: string }>(
  machines: readonly Machine[],
  sample: (machine: Machine) => Promise<string | null>,
  signal: AbortSignal,
): Promise<void> {
  const used = new Set<string | null>();
  for (let unused = machines; unused.length > 0 && !signal.aborted; await sleep(PAUSE_MS)) {
    await forEachConcurrently(unused, SAMPLES_MAX, async (one) => used.add(await sample(one)));
    unused = unused.filter(({ id }) => !used.has(id));
  }
}

const SAMPLES_MAX = 48;
const PAUSE_MS = 40;
const LIMIT_MS = 60_000;
