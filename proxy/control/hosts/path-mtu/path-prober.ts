/**
 * Finds the members to which small packets arrive and large ones do not. Such a member stays alive in
 * gossip, while large changes and syncs never reach it.
 *
 * A probe is a QUIC packet with a reserved version, to which every QUIC server responds with a short Version
 * Negotiation packet if it has at least 1,200 bytes (RFC 9000, section 6.1). Probes thus work with Corrosion
 * and earlier releases, and cannot block a connection. This module does no I/O.
 *
 * Gossip does not discover the path MTU (RFC 8899), because that would complicate loss detection
 * for very little throughput. Packets of 1,350 bytes pass almost every path, and Corrosion's
 * maximum of 1,452 is hardly faster. A default of 1,200 would be safe everywhere, but noticeably
 * slower.
 */

interface PathProberOptions {
  /** The size of the largest gossip packet, in bytes. */
  readonly largeBytes: number;
  /** Returns the addresses of the members that are alive. */
  readonly members: () => readonly string[];
  readonly send: (address: string, packet: Buffer) => void;
}

interface Probe {
  readonly address: string;
  readonly isLarge: boolean;
}

interface Path {
  /** Number of consecutive rounds without a response to a large probe. */
  largeMisses: number;
  /** Number of those rounds in which a small probe got a response. */
  smallHits: number;
  hasResponded: boolean;
}

export class PathProber {
  readonly #options: PathProberOptions;
  readonly #paths = new Map<string, Path>();
  readonly #pending = new Map<number, Probe>();
  #responses: Probe[] = [];
  #probed: readonly string[] = [];
  #nextId = 0;
  #nextMember = 0;
  #ticks = 0;

  constructor(options: PathProberOptions) {
    this.#options = options;
  }

  /** The members that receive no large packets, each with the size that is known to be lost. */
  get blocked(): { address: string; bytes: number }[] {
    return [...this.#paths].flatMap(([address, { largeMisses, smallHits, hasResponded }]) => {
      if (smallHits >= SMALL_HITS_MIN) return { address, bytes: this.#options.largeBytes };
      // A path that has never responded may have a firewall that admits only the gossip port as source.
      return hasResponded && largeMisses >= SILENT_ROUNDS ? { address, bytes: SMALL_BYTES } : [];
    });
  }

  /** Evaluates the last round, and sends the next. Call it once a second. */
  tick(): void {
    this.#evaluate();
    const isRegular = ++this.#ticks % REGULAR_TICKS === 0;
    const suspects = [...this.#paths].filter(([, path]) => isSuspect(path)).map(([one]) => one);
    if (!isRegular && suspects.length === 0) return;
    const members = this.#options.members();
    const alive = new Set(members);
    for (const address of this.#paths.keys()) if (!alive.has(address)) this.#paths.delete(address);
    if (this.#nextMember >= members.length) this.#nextMember = 0;
    const next = isRegular ? members.slice(this.#nextMember, (this.#nextMember += PER_ROUND)) : [];
    const repeated = suspects.filter((address) => alive.has(address)).slice(0, PER_ROUND);
    this.#probed = [...new Set([...next, ...repeated])];
    for (const address of this.#probed) {
      const count = repeated.includes(address) ? LARGE_PROBES : 1;
      for (let sent = 0; sent < count; sent++) this.#send({ address, isLarge: true });
      this.#send({ address, isLarge: false });
    }
  }

  /** Handles a packet from the probing socket. */
  receive(packet: Buffer): void {
    // The response's destination connection ID is the probe's source connection ID.
    if (packet.length < 14 || packet.readUInt32BE(1) !== 0 || packet[5] !== ID_BYTES) return;
    const id = packet.readUInt32BE(6);
    const probe = this.#pending.get(id);
    if (probe !== undefined) this.#responses.push(probe);
    this.#pending.delete(id);
  }

  #evaluate(): void {
    for (const address of this.#probed) {
      const path = this.#paths.getOrInsert(address, {
        largeMisses: 0,
        smallHits: 0,
        hasResponded: false,
      });
      const responses = this.#responses.filter((probe) => probe.address === address);
      path.hasResponded ||= responses.length > 0;
      const isClear = responses.some(({ isLarge }) => isLarge);
      path.largeMisses = isClear ? 0 : path.largeMisses + 1;
      path.smallHits = isClear ? 0 : path.smallHits + responses.length;
    }
    this.#probed = [];
    this.#responses = [];
    this.#pending.clear();
  }

  #send(probe: Probe): void {
    const { largeBytes, send } = this.#options;
    const id = (this.#nextId = (this.#nextId + 1) % 2 ** 32);
    const packet = Buffer.alloc(probe.isLarge ? largeBytes : SMALL_BYTES);
    packet[0] = 0xc0;
    packet.writeUInt32BE(RESERVED_VERSION, 1);
    packet[5] = packet[6 + ID_BYTES] = ID_BYTES;
    packet.writeUInt32BE(id, 7 + ID_BYTES);
    this.#pending.set(id, { ...probe, isLarge: packet.length === largeBytes });
    send(probe.address, packet);
  }
}

/** A path is probed every second until it is known to be clear or blocked. */
function isSuspect({ largeMisses, smallHits, hasResponded }: Path): boolean {
  return (
    hasResponded && largeMisses > 0 && smallHits < SMALL_HITS_MIN && largeMisses < SILENT_ROUNDS
  );
}

/** RFC 9000, section 15. */
const RESERVED_VERSION = 0x1a2a3a4a;
const SMALL_BYTES = 1_200;
const ID_BYTES = 8;
const REGULAR_TICKS = 5;
const PER_ROUND = 4;
/** With these numbers, a random loss of 30% in each direction is misreported once in 100,000 times. */
const LARGE_PROBES = 4;
const SMALL_HITS_MIN = 5;
/** Longer than a dead member stays alive in gossip. */
const SILENT_ROUNDS = 60;
