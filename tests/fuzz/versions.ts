/**
 * Differential fuzzing of the conversion between HTTP/1.1 and HTTP/2. A converted message must keep
 * its meaning and remain a single message when Node parses it.
 *
 * Each HTTP/1.1 message that Patina would forward is converted to HTTP/2 fields, encoded and
 * decoded with HPACK, and converted back. Other cases start from arbitrary fields, as a hostile
 * HTTP/2 client would send them.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import { bytesOf } from "#proxy/http/core/bytes.ts";
import { createListenerBlock } from "#proxy/http/core/forwarding-lines.ts";
import { HeadWriter } from "#proxy/http/core/head-writer.ts";
import { DONE } from "#proxy/http/core/header-lines.ts";
import { RequestHead } from "#proxy/http/core/request-head.ts";
import { writeRequestHead } from "#proxy/http/core/request-head-writer.ts";
import { ResponseHead } from "#proxy/http/core/response-head.ts";
import { DEFAULT_ENGINE } from "#proxy/testing/test-proxy.ts";
import {
  fieldBytesMax,
  isConnectionSpecific,
  putLines,
  putRequestFields,
} from "#proxy/http2/core/field-lines.ts";
import { HpackDecoder } from "#proxy/http2/core/hpack/decoder.ts";
import { putField, putStatus } from "#proxy/http2/core/hpack/encoder.ts";
import { FIELD_STRIDE, FieldBlock } from "#proxy/http2/core/hpack/field-block.ts";
import { PlainBody } from "#proxy/http2/core/plain-body.ts";
import { StreamTools } from "#proxy/http2/stream-tools.ts";
import { requestStream, responseCase } from "./message-grammar.ts";
import * as words from "./message-words.ts";
import { isKnownToNode, type NodeMessage, NodeReader } from "./node-reading.ts";
import { type ForwardedMessage, PatinaReader } from "./patina-reading.ts";

/** Coverage counts of a fuzzing run. A count near zero means that the run proves little. */
interface VersionTally {
  requests: number;
  responses: number;
  /** Hostile field lists that were accepted. `refused` counts those that were rejected. */
  taken: number;
  refused: number;
}

/** Checks fuzz cases for HTTP version conversion. One instance is reused for many cases. */
export class VersionChecker {
  readonly tally: VersionTally = { requests: 0, responses: 0, taken: 0, refused: 0 };
  readonly #patina = new PatinaReader();
  readonly #node = new NodeReader();
  readonly #tools = new StreamTools(DEFAULT_ENGINE.sizes);
  readonly #request = new RequestHead(DEFAULT_ENGINE.sizes);
  readonly #response = new ResponseHead(DEFAULT_ENGINE.sizes);
  readonly #body = new PlainBody();
  readonly #fields = new FieldBlock({ bytesMax: 65_536, linesMax: 400 });
  readonly #writer = new HeadWriter("patina-fuzz");

  /**
   * Checks case `index` of `seed`. Returns a description of the problem, or "" if there is none.
   */
  check(seed: number, index: number): string {
    if (index % 3 === 0) return this.#checkFields(createPrng([seed, index, 6]));
    if (index % 3 === 1) return this.#checkResponse(seed, index);
    const { messages } = this.#patina.requests(Buffer.from(requestStream(seed, index), "latin1"));
    for (const message of messages) {
      const found = message.isComplete ? this.#checkRequest(message) : "";
      if (found !== "") return `${found}\nrequest: ${JSON.stringify(text(message.out))}`;
    }
    return "";
  }

  /** Converts a request to HTTP/2 and back, and checks that it is unchanged. */
  #checkRequest(message: ForwardedMessage): string {
    const { out } = message;
    const head = this.#request;
    head.reset();
    if (head.parse(out, 0, out.length) !== DONE) return "Patina cannot parse its own output";
    // Upgrade requests are always forwarded over HTTP/1.1.
    if (head.connection.isUpgrade) return "";
    const sink = this.#sink(fieldBytesMax(head.length, head.lines.count));
    putRequestFields(sink, head, { bytes: out, isTls: false });
    const fields = this.#decode(sink);
    if (fields === null) return "the HPACK block cannot be decoded";
    const [path, host] = [valueOf(fields, ":path"), valueOf(fields, ":authority")];
    if (path !== message.targetOut || host !== message.host) return "the target or host changed";
    const body = this.#plain(head, out);
    if (body !== message.body) return "the body changed in HTTP/2";
    const hasBody = head.framing.isChunked || head.framing.contentLength > 0;
    if (!this.#tools.request.compose(fields, !hasBody, () => KEY))
      return "the fields were rejected as malformed";
    this.tally.requests += 1;
    const { request } = this.#tools;
    const again = Buffer.from(request.head.subarray(0, request.out.at));
    const framed = this.#framed(body, { isChunked: hasBody && head.framing.contentLength < 0 });
    const bytes = Buffer.concat([again, framed, NEXT_REQUEST]);
    const reading = this.#node.read(bytes, { kind: "requests" });
    if (reading.error !== "" && !isKnownToNode(message.method)) return "";
    return this.#compare(reading, { method: message.method, target: path, host, body });
  }

  #checkResponse(seed: number, index: number): string {
    const about = responseCase(seed, index);
    const reading = this.#patina.responses(Buffer.from(about.text, "latin1"), about);
    const message = reading.messages.at(-1);
    const isWhole = message?.isComplete === true && message.status >= 200;
    if (!isWhole || about.clientMinor === 0) return "";
    const { out } = message;
    const head = this.#response;
    head.reset();
    if (head.parse(out, 0, out.length) !== DONE) return "Patina cannot parse its own output";
    const sink = this.#sink(fieldBytesMax(head.length, head.lines.count));
    putStatus(sink, head.status);
    putLines(sink, { lines: head.lines, bytes: out, base: 0 }, isConnectionSpecific);
    const fields = this.#decode(sink);
    if (fields === null) return "the HPACK block cannot be decoded";
    const isHead = about.method === "HEAD";
    const isBodiless = isHead || head.isBodiless;
    const body = isBodiless ? "" : this.#plain(head, out);
    if (body !== message.body) return `the body changed in HTTP/2: ${JSON.stringify(about)}`;
    const isLast = isBodiless || head.framing.contentLength === 0;
    const { response } = this.#tools;
    if (!response.compose(fields, { isLast, isHead }))
      return "the fields were rejected as malformed";
    this.tally.responses += 1;
    const again = Buffer.from(response.head.subarray(0, response.out.at));
    const bytes = Buffer.concat([again, this.#framed(body, response), NEXT_RESPONSE]);
    const { messages, error } = this.#node.read(bytes, {
      kind: "responses",
      method: about.method,
      isEnd: true,
    });
    const [first, next] = messages;
    const isSame = first?.status === message.status && first.body === body;
    // After a response to HEAD, Node's parser treats the fixed message that the fuzzer appends (the
    // sentinel) as a response to HEAD too.
    const isNext = next?.status === 299 || isHead;
    return error === "" && isSame && isNext
      ? ""
      : `the response changed ${error}: ${JSON.stringify([about, text(bytes)])}`;
  }

  /**
   * Checks that hostile fields are either rejected or become exactly one request with the same
   * meaning.
   */
  #checkFields(prng: Prng): string {
    const made = hostileFields(prng);
    const fields = this.#encoded(made);
    const isLast = prng.next() < 0.7;
    const { request } = this.#tools;
    const head = this.#request;
    head.reset();
    const isGood =
      fields !== null &&
      request.compose(fields, isLast, () => KEY) &&
      head.parse(request.head, 0, request.out.at) === DONE;
    if (!isGood || (isLast && head.framing.contentLength > 0) || head.connection.isUpgrade) {
      this.tally.refused += 1;
      return "";
    }
    this.tally.taken += 1;
    // A line ending in a value would inject header lines that both parsers read identically, so
    // check for it directly.
    const injected = made.find((pair) => /[\0\r\n]/.test(pair.join("")));
    if (injected !== undefined) return `a control character was accepted: ${injected.join()}`;
    const out = this.#writer;
    out.source = request.head;
    out.base = 0;
    out.target = Buffer.allocUnsafe(head.length * 2 + 2_048);
    out.at = 0;
    writeRequestHead(out, head, { peer: PEER, freshId: KEPT_ID, defaultHost: KEPT_ID });
    const passed = Buffer.from(out.target.subarray(0, out.at));
    const body = isLast ? "" : "x".repeat(Math.max(0, head.framing.contentLength));
    const framed = this.#framed(body, { isChunked: head.framing.isChunked });
    const reading = this.#node.read(Buffer.concat([passed, framed, NEXT_REQUEST]), {
      kind: "requests",
    });
    const one = (name: string): string => made.find(([key]) => key === name)?.[1] ?? "";
    const method = one(":method");
    if (reading.error !== "" && !isKnownToNode(method)) return "";
    const host = one(":authority") || one("host");
    const found = this.#compare(reading, { method, target: one(":path"), host, body });
    return found === "" ? "" : `${found}\nfields: ${JSON.stringify(made)}\n${text(passed)}`;
  }

  #compare(
    { messages, error }: { readonly messages: readonly NodeMessage[]; readonly error: string },
    wanted: { method: string; target: string; host: string; body: string },
  ): string {
    if (error !== "") return `Node rejects the converted request: ${error}`;
    const [first, next] = messages;
    const headers = first?.headers ?? [];
    const hosts = headers.filter(
      (_, at) => at % 2 === 1 && headers[at - 1]?.toLowerCase() === "host",
    );
    if (messages.length !== 2 || next?.target !== "/next")
      return "the result is not a single request";
    if (first?.method !== wanted.method || first.target !== wanted.target)
      return "the method or target changed";
    if (hosts.length !== 1 || hosts[0] !== wanted.host) return `hosts ${hosts.join()}`;
    return first.body === wanted.body ? "" : "the body changed";
  }

  #sink(bytesMax: number): { target: Uint8Array; at: number } {
    return { target: new Uint8Array(bytesMax), at: 0 };
  }

  #decode({ target, at }: { readonly target: Uint8Array; readonly at: number }): FieldBlock | null {
    this.#fields.reset();
    return new HpackDecoder().decode(target, 0, at, this.#fields) ? this.#fields : null;
  }

  /**
   * Encodes and decodes fields without normalizing their names, so that the receiver has to detect
   * invalid ones.
   */
  #encoded(made: readonly Field[]): FieldBlock | null {
    const sink = this.#sink(made.reduce((sum, pair) => sum + pair.join("").length + 16, 0));
    for (const [name, value] of made) {
      // The encoder lowercases or indexes names. To send uppercase, encode an unindexed placeholder
      // and overwrite it.
      const isSmall = name === name.toLowerCase();
      const source = bytesOf(`${isSmall ? name : "x".repeat(name.length)}${value}`);
      const from = sink.at;
      putField(sink, source, 0, name.length, name.length, source.length);
      if (!isSmall) sink.target.set(bytesOf(name), sink.target.indexOf(name.length, from) + 1);
    }
    return this.#decode(sink);
  }

  #plain(head: RequestHead | ResponseHead, bytes: Buffer): string {
    const { framing, length } = head;
    const isRequest = head === this.#request;
    if (isRequest && !framing.isChunked && framing.contentLength <= 0) return "";
    this.#body.start(framing);
    if (!this.#body.take(bytes, length, bytes.length)) return "(refused)";
    let found = "";
    const { ranges } = this.#body;
    for (let index = 0; index < ranges.length; index += 2) {
      found += bytes.toString("latin1", ranges[index], ranges[index + 1]);
    }
    return found;
  }

  #framed(body: string, { isChunked }: { readonly isChunked: boolean }): Buffer {
    const bytes = Buffer.from(body, "latin1");
    if (!isChunked) return bytes;
    const tools = this.#tools;
    const pieces: Buffer[] = [];
    for (let at = 0; at === 0 || at < bytes.length; at += PIECE_BYTES) {
      const end = Math.min(bytes.length, at + PIECE_BYTES);
      const length = tools.putChunk(bytes, { start: at, end }, end === bytes.length);
      pieces.push(Buffer.from(tools.chunk.subarray(0, length)));
    }
    return Buffer.concat(pieces);
  }
}

type Field = readonly [name: string, value: string];

function hostileFields(prng: Prng): Field[] {
  const pick = (items: readonly string[]): string => items[prng.below(items.length)] as string;
  const either = (usual: readonly string[], odd: readonly string[]): string =>
    pick(prng.next() < 0.12 ? odd : usual);
  const fields: Field[] = [
    [":method", either(words.METHODS, words.ODD_METHODS)],
    [":scheme", either(["http", "https"], ["ftp", "", "http://h"])],
    [":authority", either(words.HOSTS, words.ODD_HOSTS)],
    [":path", either(words.TARGETS, [...words.ODD_TARGETS, ...INJECTED])],
  ];
  for (let left = prng.below(5); left > 0; left -= 1) {
    const [name = "", value = ""] = pick(words.REQUEST_LINES).split(/:\s*/, 2);
    const odd = prng.next() < 0.2;
    fields.push([
      odd ? pick([...words.ODD_NAMES, ...ODD_FIELD_NAMES]) : name.toLowerCase(),
      prng.next() < 0.1 ? pick([...words.ODD_VALUES, ...INJECTED]) : value,
    ]);
  }
  if (prng.next() < 0.1) fields.splice(prng.below(fields.length), 1);
  if (prng.next() < 0.1) fields.push(fields[prng.below(fields.length)] as Field);
  if (prng.next() < 0.1) prng.shuffle(fields);
  return fields;
}

function valueOf({ bytes, count, entries }: FieldBlock, name: string): string {
  for (let field = 0; field < count * FIELD_STRIDE; field += FIELD_STRIDE) {
    const [start = 0, nameEnd, valueStart, valueEnd] = entries.subarray(field, field + 4);
    if (text(bytes.subarray(start, nameEnd)) === name) {
      return text(bytes.subarray(valueStart, valueEnd));
    }
  }
  return "";
}

function text(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1");
}

/** Values that would inject a header or a request if they were forwarded unchecked. */
const INJECTED = [
  "/a HTTP/1.1\r\nHost: evil\r\n\r\nGET /b",
  "/a HTTP/1.1",
  "a\r\nTransfer-Encoding: chunked",
  "a\nContent-Length: 5",
  "a\0b",
  " a",
  "a\t",
];
const ODD_FIELD_NAMES = [
  ..."Host HOST transfer-encoding connection te cookie content-length :path :method :x x:y".split(
    " ",
  ),
  "x\r\nhost",
  ":",
];
const PIECE_BYTES = 16_384;
const KEY = "dGhlIHNhbXBsZSBub25jZQ==";
const KEPT_ID = bytesOf("0123456789ab");
const PEER = {
  isTrusted: false,
  keepsRequestId: true,
  address: "192.0.2.1",
  listener: createListenerBlock("http", 80),
  writesForwarded: false,
} as const;
const NEXT_REQUEST = Buffer.from("GET /next HTTP/1.1\r\nHost: next\r\n\r\n");
const NEXT_RESPONSE = Buffer.from("HTTP/1.1 299 Next\r\nContent-Length: 0\r\n\r\n");
