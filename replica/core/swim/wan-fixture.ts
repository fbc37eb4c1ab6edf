/** Simulates a worldwide cluster and measures how long it takes to detect dead hosts. */
import { createPrng } from "#base/prng.ts";
import { type SwimConfig, wanPreset } from "./config.ts";
import { Network } from "./network-fixture.ts";

/**
 * Creates a stable cluster with RTTs of up to 320 ms. A packet on an idle path first waits for a
 * handshake.
 */
export function createWan(seed: number, size: number, config: SwimConfig = wanPreset): Network {
  const net = new Network(seed, { ...config, rejoinAfterRestoreMs: null });
  const prng = createPrng([seed, size]);
  const places = Array.from({ length: size }, () => prng.next());
  const paths = new Map<number, { openMs: number; usedMs: number }>();
  net.delayMs = (source, target) => {
    const { nowMs } = net;
    const arc = Math.abs((places[source] ?? 0) - (places[target] ?? 0));
    const oneWayMs = 2 * Math.min(arc, 1 - arc) * ONE_WAY_MAX_MS;
    const path = paths.get(source * size + target);
    const isOpen = path !== undefined && nowMs - path.usedMs < IDLE_TIMEOUT_MS;
    const openMs = isOpen ? path.openMs : nowMs + 2 * (oneWayMs + MEAN_JITTER_MS);
    paths.set(source * size + target, { openMs, usedMs: nowMs });
    return Math.max(0, openMs - nowMs) + oneWayMs;
  };
  for (let index = 0; index < size; index += 1) net.start(index, []);
  net.introduceAll();
  net.runFor(20_000 + prng.below(5_000));
  return net;
}

/**
 * Crashes the given replicas together. For each, returns the time until 99% of the live replicas
 * mark it down, or `Infinity`.
 */
export function timeCrashes(net: Network, indexes: readonly number[]): number[] {
  const startMs = net.nowMs;
  const from = net.events.length;
  const ids = indexes.map((index) => net.crash(index).id);
  const enough = Math.ceil(0.99 * net.living.length);
  const timeOf = (id: string): number => {
    const downs = net.events
      .slice(from)
      .filter(({ event }) => event.kind === "memberDown" && event.actor.id === id);
    return (downs[enough - 1]?.atMs ?? Infinity) - startMs;
  };
  while (ids.map(timeOf).includes(Infinity) && net.nowMs < startMs + LIMIT_MS) net.runFor(1_000);
  return ids.map(timeOf);
}

/** Returns the live replicas that any other replica has marked down. */
export function falselyAccused(net: Network): number[] {
  const accused = new Set(
    net.events.map(({ event }) => event.kind === "memberDown" && event.actor.id),
  );
  return net.living.filter(({ swim }) => accused.has(swim.self.id)).map(({ index }) => index);
}

const ONE_WAY_MAX_MS = 120;
const MEAN_JITTER_MS = 21;
/** The default of `gossip.idle_timeout_secs`. */
const IDLE_TIMEOUT_MS = 30_000;
/** Time limit for detection. It is twice what Corrosion's timing needs with 1,000 replicas. */
const LIMIT_MS = 200_000;
