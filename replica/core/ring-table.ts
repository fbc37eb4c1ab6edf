/**
 * Assigns each peer to an RTT ring, a distance band with hysteresis to prevent flapping.
 *
 * A peer's RTT is the minimum of its last 20 samples. The first sample assigns a ring directly.
 * After that, the peer moves one ring at a time, and only when its RTT is 2 ms past the boundary.
 * Rings guide the choice of broadcast and sync peers, and are never transmitted.
 *
 * Rings 0 to 5 start at 0, 6, 15, 50, 100 and 200 ms.
 */
import type { Address } from "../types.ts";

interface Peer {
  readonly samples: number[];
  /** The minimum of `samples`. */
  rttMs: number;
  ring: number;
}

export class RingTable {
  readonly #peerByAddress = new Map<Address, Peer>();

  /** Records an RTT sample in milliseconds. Returns whether the peer's ring changed. */
  sample(address: Address, rttMs: number): boolean {
    const peer = this.#peerByAddress.get(address);
    if (!peer) {
      this.#peerByAddress.set(address, { samples: [rttMs], rttMs, ring: ringOf(rttMs) });
      return true;
    }
    peer.samples.push(rttMs);
    if (peer.samples.length > SAMPLES) peer.samples.shift();
    const least = Math.min(...peer.samples);
    peer.rttMs = least;
    const upper = UPPER_BOUNDS[peer.ring] ?? Infinity;
    const lower = peer.ring === 0 ? 0 : (UPPER_BOUNDS[peer.ring - 1] ?? 0);
    if (least >= upper + HYSTERESIS_MS) peer.ring++;
    else if (peer.ring > 0 && least + HYSTERESIS_MS <= lower) peer.ring--;
    else return false;
    return true;
  }

  /** Returns a peer's ring (RTT band), or null if its RTT was never measured. */
  ring(address: Address): number | null {
    return this.#peerByAddress.get(address)?.ring ?? null;
  }

  /**
   * Returns the minimum of a peer's recent RTT samples in milliseconds, or null if there are none.
   */
  rttMs(address: Address): number | null {
    return this.#peerByAddress.get(address)?.rttMs ?? null;
  }

  forget(address: Address): void {
    this.#peerByAddress.delete(address);
  }
}

function ringOf(rttMs: number): number {
  const ring = UPPER_BOUNDS.findIndex((upper) => rttMs < upper);
  return ring < 0 ? UPPER_BOUNDS.length : ring;
}

/** Upper bounds of RTT bands (rings) 0 to 4, in milliseconds. Ring 5 is unbounded. */
const UPPER_BOUNDS = [6, 15, 50, 100, 200];
const HYSTERESIS_MS = 2;
const SAMPLES = 20;
