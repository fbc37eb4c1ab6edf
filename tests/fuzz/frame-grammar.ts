/** Generates the frames of one HTTP/2 stream: a legal message, often in an unusual form, and often broken. */
import type { Prng } from "#base/prng.ts";
import { FLAG, FRAME, SETTING } from "#proxy/http2/core/frames.ts";
import {
  dataFrame,
  type Fields,
  frame,
  headersFrames,
  requestFields,
  settingsFrame,
  words,
} from "#proxy/testing/raw-http2.ts";

/** Every generated body consists of this text, which the other app must never receive. */
const HOSTILE_MARK = "hostile!";

export class FrameGrammar {
  readonly #prng: Prng;
  readonly #id: number;

  constructor(prng: Prng, streamId: number) {
    this.#prng = prng;
    this.#id = streamId;
  }

  request(host: string): Buffer[] {
    const method = this.#pick(["GET", "GET", "POST", "POST", "PUT", "HEAD", "CONNECT"]);
    const protocol: Fields = method === "CONNECT" ? [[":protocol", "websocket"]] : [];
    const path = this.#pick(["/", "/", "/unread", "/early"]);
    return this.#message([...requestFields(method, path, host), ...protocol], REQUEST_FIELDS);
  }

  response(): Buffer[] {
    const interim = this.#some(this.#pick([0, 0, 0, 2, 150]), () =>
      headersFrames(this.#id, [
        [":status", this.#pick(["100", "103"])],
        ["link", this.#text(4_000)],
      ]),
    );
    const status = this.#pick(["200", "200", "200", "200", "204", "304", "500", "101", "20"]);
    return this.#message([[":status", status]], RESPONSE_FIELDS, interim);
  }

  #message(pseudo: Fields, extras: Fields, before: Buffer[] = []): Buffer[] {
    const pieces = this.#bodyPieces();
    const length = pieces.reduce((sum, piece) => sum + piece.length, 0);
    const declared = this.#chance(0.1) ? length + this.#pick([-1, 1, 1e7]) : length;
    const fields: Fields = [
      ...pseudo,
      ...this.#some(this.#prng.below(3), () => this.#pick(extras)),
      ...(this.#chance(0.4) ? [["content-length", String(declared)] as const] : []),
    ];
    const ending = this.#pick(["data", "data", "data", "trailers", "never"]);
    const isBodiless = ending === "data" && pieces.length === 0;
    const frames = [
      ...before,
      headersFrames(this.#id, fields, isBodiless, this.#pick([16_384, 16_384, 7])),
      ...pieces.map((piece, at) =>
        this.#data(piece, ending === "data" && at === pieces.length - 1),
      ),
    ];
    if (ending === "trailers") {
      frames.push(
        headersFrames(
          this.#id,
          this.#some(2, () => this.#pick(extras)),
          true,
        ),
      );
    }
    for (let count = this.#pick([0, 0, 0, 1, 1, 3]); count > 0; count -= 1) this.#mutate(frames);
    return frames;
  }

  /** Most bodies fit into the initial window. Thousands of tiny frames expose work that is not linear. */
  #bodyPieces(): string[] {
    const [count, bytesMax] = this.#pick([
      [0, 0],
      [0, 0],
      [1, 100],
      [3, 16_000],
      [8, 16_000],
      [3_000, 30],
    ] as const);
    return this.#some(count, () => this.#text(bytesMax));
  }

  #data(piece: string, isLast: boolean): Buffer {
    if (!this.#chance(0.05)) return dataFrame(this.#id, piece, isLast);
    const flags = FLAG.padded | (isLast ? FLAG.endStream : 0);
    return frame(FRAME.data, flags, this.#id, `\x03${piece}\0\0\0`);
  }

  #mutate(frames: Buffer[]): void {
    const at = this.#prng.below(Math.min(frames.length, this.#pick([2, Infinity])) + 1);
    const how = this.#pick(["insert", "insert", "insert", "remove", "repeat", "move"]);
    if (how === "insert") frames.splice(at, 0, this.#strayFrame());
    else if (how === "remove") frames.splice(at, 1);
    else if (how === "repeat") frames.splice(at, 0, ...frames.slice(at, at + 1));
    else frames.push(...frames.splice(at, 1));
  }

  #strayFrame(): Buffer {
    const id = this.#chance(0.85) ? this.#id : this.#pick([0, 1, 2, 99_999]);
    const number = this.#pick([0, 1, 7, 8, 65_535, 2 ** 31 - 1]);
    return this.#pick([
      () => dataFrame(id, "HTTP/1.1 200 OK\r\ncontent-length: 9000000\r\n\r\n"),
      () => dataFrame(id, "", true),
      () =>
        headersFrames(id, [
          [":status", "103"],
          ["link", this.#text(8_000)],
        ]),
      () => frame(FRAME.resetStream, 0, id, words(number)),
      () => frame(FRAME.windowUpdate, 0, this.#pick([0, id]), words(number)),
      () => frame(FRAME.goAway, 0, 0, words(number, 0)),
      () => frame(FRAME.priority, 0, id, "\0\0\0\0\x10"),
      () => frame(FRAME.ping, this.#pick([0, FLAG.ack]), 0, words(0, this.#prng.below(4))),
      () => settingsFrame([[this.#pick(Object.values(SETTING)), number]]),
      () => frame(this.#prng.below(12), this.#prng.below(64), id, this.#text(12)),
    ])();
  }

  #text(bytesMax: number): string {
    return "".padEnd(this.#prng.below(bytesMax + 1), HOSTILE_MARK);
  }

  #some<Item>(count: number, create: () => Item): Item[] {
    return Array.from({ length: count }, create);
  }

  #pick<Item>(items: readonly Item[]): Item {
    return this.#prng.pick(items) as Item;
  }

  #chance(probability: number): boolean {
    return this.#prng.next() < probability;
  }
}

const ODD_FIELDS: Fields = [
  ["x-mark", HOSTILE_MARK],
  ["x-mark", HOSTILE_MARK.repeat(1_200)],
  ["x-mark", HOSTILE_MARK.repeat(5_000)],
  ["x-request-id", "1"],
  ["X-Upper", " padded "],
  ["x-split", "a\r\nb: c"],
  ["connection", "close"],
  ["transfer-encoding", "chunked"],
  ["content-type", "application/grpc"],
];
const REQUEST_FIELDS: Fields = [
  ...ODD_FIELDS,
  ["content-type", "application/grpc"],
  ["grpc-timeout", "1n"],
  ["expect", "100-continue"],
  ["te", "trailers"],
  ["cookie", "a=1"],
];
const RESPONSE_FIELDS: Fields = [
  ...ODD_FIELDS,
  ["grpc-status", "0"],
  ["set-cookie", "a=1"],
  ["fly-replay", "elsewhere=true"],
  ["fly-replay", "region=ams"],
];
