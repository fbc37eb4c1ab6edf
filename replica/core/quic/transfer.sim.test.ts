/**
 * Runs stream transfers in both directions, mixed with datagrams, on simulated networks that lose,
 * reorder, duplicate and corrupt packets and pause endpoints. Each run is determined by its seed.
 *
 * `PATINA_QUIC_SEEDS=5000` runs more seeds, all with 1 MB. `PATINA_QUIC_SEEDS=17-17` reruns one
 * seed.
 */
import { expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { IS_FULL } from "#tests/support/rounds.ts";
import type { Connection } from "./connection.ts";
import { TestNetwork, type NetworkFaults, type TestEndpoint } from "./quic-network-fixture.ts";

const asked = /^(?:(\d+)-)?(\d+)$/.exec(process.env["PATINA_QUIC_SEEDS"] ?? "");
const firstSeed = Number(asked?.[1] ?? 1);
const lastSeed = Number(asked?.[2] ?? (IS_FULL ? 300 : 60));

test(
  `transfers deliver the exact bytes within the time limit for ${lastSeed - firstSeed + 1} seeds`,
  {
    // Thousands of seeds take minutes of real time. The assertions only use virtual time.
    timeout: 60_000 + (lastSeed - firstSeed) * 1_000,
  },
  () => {
    const seen = { lost: 0, repeated: 0, damaged: 0, paused: 0 };
    for (let seed = firstSeed; seed <= lastSeed; seed += 1) {
      const isLarge = asked !== null || seed % 30 === 0;
      const run = runTransfer(seed, isLarge ? 1_000_000 : 40_000);
      expect({
        seed,
        failure: run.failure,
        again: `PATINA_QUIC_SEEDS=${seed}-${seed}`,
      }).toMatchObject({
        failure: null,
      });
      for (const kind of ["lost", "repeated", "damaged", "paused"] as const) {
        seen[kind] += run.happened[kind];
      }
    }
    if (lastSeed - firstSeed > 10) {
      for (const times of Object.values(seen)) expect(times).toBeGreaterThan(0);
    }
  },
);

test.each([
  [84, "at 30% loss, probe backoff must not let a live connection reach the idle timeout"],
  [727, "ACKs that replace lost ones must not inflate the RTT estimate"],
])("regression seed %i passes: %s", (seed) => {
  expect(runTransfer(seed, 1_000_000).failure).toBe(null);
});

test("the same seed produces the same run", () => {
  const [first, again] = [runTransfer(7, 40_000), runTransfer(7, 40_000)];
  expect(first.trace).toEqual(again.trace);
  expect(runTransfer(8, 40_000).trace).not.toEqual(first.trace);
});

interface Run {
  readonly failure: string | null;
  readonly happened: { lost: number; repeated: number; damaged: number; paused: number };
  readonly trace: readonly number[];
}

function runTransfer(seed: number, bytes: number): Run {
  const random = createPrng([seed, 3]);
  const faults = sampleFaults(random);
  const options = { maxUdpPayload: random.pick([1_200, 1_350, 1_452]) ?? 1_350 };
  const network = new TestNetwork(seed, faults, { left: options, right: options });
  const client = network.left.connect(network.nowMs);
  const ends = { up: new Reader(), down: new Reader() };
  const left = new Side(client, { random, bytes, number: 1 });
  let right: Side | null = null;
  let paused = 0;
  const pauseEvery = random.next() < 0.3 ? 200 + random.below(2_000) : 0;
  let nextPauseMs = network.nowMs + pauseEvery;
  const isDone = network.until(() => {
    const server = network.right.accepted[0];
    if (right === null && server?.phase === "open") {
      right = new Side(server, { random, bytes, number: 2 });
    }
    left.turn(ends.down);
    right?.turn(ends.up);
    if (pauseEvery > 0 && network.nowMs >= nextPauseMs) {
      paused += 1;
      nextPauseMs = network.nowMs + pauseEvery;
      pause(random.pick([network.left, network.right]), network.nowMs + random.below(800));
    }
    return ends.up.isFin && ends.down.isFin;
  }, LIMIT_MS);
  const transferMs = network.nowMs;
  client.close(0, "done", network.nowMs);
  const isOver = network.until(
    () => network.left.connections.size === 0 && network.right.connections.size === 0,
    LIMIT_MS,
  );
  const failure = findFailure({ isDone, isOver, left, right, ends, network, client });
  const happened = { ...network.harmed, paused };
  const { sentBytes } = network;
  return { failure, happened, trace: [transferMs, network.nowMs, sentBytes.left, sentBytes.right] };
}

function findFailure(run: {
  isDone: boolean;
  isOver: boolean;
  left: Side;
  right: Side | null;
  ends: { up: Reader; down: Reader };
  network: TestNetwork;
  client: Connection;
}): string | null {
  const { left, right, ends, network, client } = run;
  if (!run.isDone || right === null) {
    const end = JSON.stringify(client.end);
    return (
      `the transfer is incomplete at ${network.nowMs} ms: ${ends.up.length} bytes up,` +
      ` ${ends.down.length} down, ${end}`
    );
  }
  if (!run.isOver) return `the connections have not closed at ${network.nowMs} ms`;
  if (network.right.accepted.filter(({ phase }) => phase !== "closed").length > 0)
    return "a server connection is still open";
  if (!isSame(ends.up, left) || !isSame(ends.down, right)) return "bytes differ";
  if (left.datagramsTwice + right.datagramsTwice > 0) return "a datagram was delivered twice";
  return null;
}

/** One side of a transfer. Writes its stream, reads the peer's and sends random datagrams. */
class Side {
  readonly #connection: Connection;
  readonly #random: Prng;
  readonly content: Uint8Array;
  readonly #id: number;
  readonly #seen = new Set<number>();
  readonly #out = new Uint8Array(20_000);
  #written = 0;
  #isEnded = false;
  #datagrams = 0;
  datagramsTwice = 0;

  constructor(connection: Connection, options: { random: Prng; bytes: number; number: number }) {
    this.#connection = connection;
    this.#random = options.random;
    this.content = pattern(options.bytes, options.number);
    // The client opens its stream after the handshake. The server can open its own now.
    this.#id = options.number === 1 ? 2 : connection.streams.open(1);
  }

  turn(reader: Reader): void {
    const connection = this.#connection;
    if (connection.phase !== "open") return;
    if (this.#id === 2 && this.#written === 0) connection.streams.open(1);
    this.#write();
    const { streams } = connection;
    for (const id of streams.readable()) {
      // Drain the stream. Once all data has arrived, no further event would trigger another read.
      while (streams.isReadable(id)) {
        const length = streams.read(id, this.#out);
        reader.push(this.#out.subarray(0, Math.max(0, length)), streams.readIsFin);
      }
    }
    for (;;) {
      const bytes = connection.takeDatagram();
      if (bytes === null) break;
      const number = bytes[0]! * 256 + bytes[1]!;
      if (this.#seen.has(number)) this.datagramsTwice += 1;
      this.#seen.add(number);
    }
    if (this.#random.next() < 0.02) {
      const bytes = new Uint8Array(2 + this.#random.below(1_100));
      bytes[0] = this.#datagrams >> 8;
      bytes[1] = this.#datagrams;
      if (connection.sendDatagram(bytes) === "queued") this.#datagrams += 1;
    }
  }

  #write(): void {
    if (this.#isEnded) return;
    const end = Math.min(this.content.length, this.#written + 30_000);
    const isFin = end === this.content.length;
    const taken = this.#connection.write(
      this.#id,
      this.content.subarray(this.#written, end),
      isFin,
    );
    this.#written += Math.max(0, taken);
    this.#isEnded = isFin && this.#written === end;
  }
}

/** Collects the data received on one stream. */
class Reader {
  readonly #parts: Uint8Array[] = [];
  length = 0;
  isFin = false;

  push(bytes: Uint8Array, isFin: boolean): void {
    this.#parts.push(bytes.slice());
    this.length += bytes.length;
    this.isFin ||= isFin;
  }

  get bytes(): Buffer {
    return Buffer.concat(this.#parts);
  }
}

function isSame(reader: Reader, side: Side): boolean {
  return reader.bytes.equals(side.content);
}

function pattern(length: number, number: number): Uint8Array {
  const bytes = new Uint8Array(length);
  let state = number * 0x9e3779b1;
  for (let at = 0; at < length; at += 1) {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) | 0;
    bytes[at] = state >>> 24;
  }
  return bytes;
}

/** Chooses random faults. Some runs have none, some have one kind, and most have several. */
function sampleFaults(random: Prng): NetworkFaults {
  const maybe = (rate: number): number => (random.next() < 0.6 ? random.next() * rate : 0);
  return {
    delayMs: 1 + random.below(random.next() < 0.3 ? 150 : 20),
    jitterMs: maybe(60),
    lossRate: maybe(0.3),
    duplicateRate: maybe(0.2),
    damageRate: maybe(0.1),
  };
}

function pause(side: TestEndpoint | undefined, untilMs: number): void {
  if (side !== undefined) side.pausedUntilMs = untilMs;
}

/** Virtual time limit, far more than 1 MB needs at 30% loss in each direction. */
const LIMIT_MS = 1_800_000;
