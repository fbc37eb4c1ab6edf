/**
 * Spreads removals among the members of one cluster with direct messages. It does no I/O.
 *
 * A new removal is forwarded to a few random members. To repair losses and update hosts that were offline,
 * a member also sends a digest of its removals to new members and, once per tick, to a random one. The
 * receiver sends the removals of each bucket that differs, and its own digest so that the sender does too.
 * While a cluster has no removals, only new members cause messages.
 *
 *     removal:  0, JSON        digest:  1, 64 hashes        digest in response:  2, 64 hashes
 */
import type { KeyObject } from "node:crypto";
import type { Prng } from "#base/prng.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import {
  parseRemoval,
  statementIdOf,
  verifyRemoval,
  type Removal,
} from "../../../removals/removal.ts";

interface RemovalGossipOptions {
  readonly direct: Pick<DirectMessages, "members" | "send">;
  /** Returns the public keys of this cluster's trusted CAs by pin. */
  readonly authorities: () => ReadonlyMap<string, KeyObject>;
  /** Receives each valid removal, including those that are already known. */
  readonly onVerified: (removal: Removal) => void;
  /** Returns the wall-clock time in milliseconds. */
  readonly nowMs: () => number;
  readonly prng: Prng;
}

export const REMOVALS_TOPIC = "removals";

export class RemovalGossip {
  readonly #options: RemovalGossipOptions;
  /** The removals that this cluster's members accept, by statement ID. */
  #shared = new Map<string, Removal>();
  #digest = Buffer.alloc(BUCKETS * HASH_BYTES);
  #members = new Set<ActorId>();
  /** Number of removals that may still be sent during this tick. */
  #budget = SENDS_PER_TICK;
  /** Number of further ticks in which digests go to several members, because a removal is new. */
  #urgentTicks = 0;

  constructor(options: RemovalGossipOptions) {
    this.#options = options;
  }

  /** Sets the host's removals and forwards the new ones. Also call it when CAs change or removals expire. */
  update(removals: readonly Removal[]): void {
    const { direct, authorities, nowMs } = this.#options;
    const trusted = authorities();
    const before = this.#shared;
    this.#shared = new Map();
    this.#digest = Buffer.alloc(BUCKETS * HASH_BYTES);
    // The copy with the most signatures comes last and wins, because it reaches the most clusters.
    for (const removal of removals.toSorted((a, b) => a.signatures.length - b.signatures.length)) {
      if (removal.expiresAtMs <= nowMs()) continue;
      if (removal.signatures.some(({ ca }) => trusted.has(ca))) {
        this.#shared.set(statementIdOf(removal), removal);
      }
    }
    const members = direct.members();
    for (const [id, removal] of this.#shared) {
      const at = bucketOf(id) * HASH_BYTES;
      this.#digest.writeBigUInt64BE(
        this.#digest.readBigUInt64BE(at) ^ BigInt(`0x${id.slice(-16)}`),
        at,
      );
      if (before.has(id)) continue;
      this.#urgentTicks = URGENT_TICKS;
      if (this.#budget === 0) continue;
      for (const member of this.#options.prng.sample(members, FANOUT))
        this.#sendRemoval(member, removal);
    }
  }

  /** Sends digests. Call it once a second. */
  tick(): void {
    this.#budget = SENDS_PER_TICK;
    const members = this.#options.direct.members();
    const newcomers = members.filter((member) => !this.#members.has(member));
    this.#members = new Set(members);
    const count = this.#urgentTicks > 0 ? FANOUT : Math.min(this.#shared.size, 1);
    this.#urgentTicks = Math.max(this.#urgentTicks - 1, 0);
    const others = this.#options.prng.sample(members, count);
    for (const member of new Set([...this.#options.prng.sample(newcomers, FANOUT), ...others])) {
      this.#send(member, DIGEST, this.#digest);
    }
  }

  /** Handles a member's message. A malformed one is ignored. */
  receive(sender: ActorId, message: Uint8Array): void {
    const kind = message[0];
    const body = message.subarray(1);
    if (kind === REMOVAL) return void this.accept(body);
    if ((kind !== DIGEST && kind !== DIGEST_RESPONSE) || body.length !== this.#digest.length)
      return;
    if (this.#digest.equals(body)) return;
    const missing = [...this.#shared].filter(([id]) => {
      const from = bucketOf(id) * HASH_BYTES;
      const to = (bucketOf(id) + 1) * HASH_BYTES;
      return this.#digest.compare(body, from, to, from, to) !== 0;
    });
    for (const [, removal] of this.#options.prng.sample(missing, this.#budget))
      this.#sendRemoval(sender, removal);
    if (kind === DIGEST) this.#send(sender, DIGEST_RESPONSE, this.#digest);
  }

  /** Verifies a removal in JSON and passes it to `onVerified`. Returns why it is rejected, or null. */
  accept(json: Uint8Array): string | null {
    const { authorities, nowMs, onVerified } = this.#options;
    const parsed = parseRemoval(Buffer.from(json).toString());
    if (parsed === null) return "the removal is malformed";
    // Hosts forget expired removals together with their successors, so a replay could block a new host.
    if (parsed.expiresAtMs <= nowMs()) return "the removal has expired by this host's clock";
    const removal = verifyRemoval(parsed, authorities());
    if (removal === null) return "the removal is not signed by a CA that this host trusts";
    onVerified(removal);
    return null;
  }

  #sendRemoval(member: ActorId, removal: Removal): void {
    if (this.#budget === 0) return;
    this.#budget -= 1;
    this.#send(member, REMOVAL, Buffer.from(JSON.stringify(removal)));
  }

  #send(member: ActorId, kind: number, body: Uint8Array): void {
    this.#options.direct.send(member, REMOVALS_TOPIC, Buffer.concat([Uint8Array.of(kind), body]));
  }
}

function bucketOf(statementId: string): number {
  return Number.parseInt(statementId.slice(0, 2), 16) % BUCKETS;
}

const REMOVAL = 0;
const DIGEST = 1;
const DIGEST_RESPONSE = 2;
/** Each bucket's hash is the XOR of its statement IDs. All of them fit into one direct message. */
const BUCKETS = 64;
const HASH_BYTES = 8;
/** Forwarding to four members reaches about 98% of a cluster. Digests reach the rest. */
const FANOUT = 4;
const URGENT_TICKS = 10;
/** Bounds the bandwidth for removals to about 200 KB/s. */
const SENDS_PER_TICK = 256;
