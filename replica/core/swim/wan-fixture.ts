/** A simulated cluster around the globe, and how long it takes to learn that hosts are dead. */
import { createPrng } from "#base/prng.ts";
import { type SwimConfig, wanPreset } from "./config.ts";
import { Network } from "./network-fixture.ts";

/**
 * A cluster at rest, with round trips of up to 320 ms. A packet on a path that has been idle waits for a
 * handshake first.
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

/** Crashes replicas together. For each, the time until 99 % of the living hold it down, or Infinity. */
export function timeCrashes(net: Network, indexes: readonly number[]): number[] {
  const [startMs, from] = [net.nowMs, net.events.length];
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

/** Living replicas that anybody has held to be down. */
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
/** Twice what Corrosion's timing takes among 1,000. */
const LIMIT_MS = 200_000;
