/**
 * Checks one case of the differential fuzzer for request smuggling: Node must parse each message
 * that Patina forwards as the same single message, and the two must agree on where messages end.
 *
 * Patina parses each case twice, in one piece and in fragments, and the results must be identical.
 * Node parses both the raw input and Patina's output followed by a sentinel message. Either parser
 * may reject raw input that the other accepts. Node may reject Patina's output only for reasons
 * that are unrelated to framing (`NODE_ONLY_ERRORS`).
 */
import { createPrng } from "#base/prng.ts";
import { requestStream, responseCase, type ResponseCase } from "./message-grammar.ts";
import { isKnownToNode, NodeReader, type NodeMessage, type NodeReading } from "./node-reading.ts";
import { PatinaReader, type ForwardedMessage, type PatinaReading } from "./patina-reading.ts";

/** Coverage counts of a fuzzing run. A count near zero means that the run proves little. */
export interface FuzzTally {
  cases: number;
  /**
   * Messages that Patina forwarded completely. `passedInPart` counts those whose remainder was
   * missing or rejected.
   */
  passedWhole: number;
  passedInPart: number;
  /** Cases that ended with a parse error in Patina. */
  refused: number;
  /** Forwarded messages that Node rejected for a reason unrelated to framing. */
  nodeRefused: number;
  /** Number of Patina's parse errors by code. */
  readonly refusals: Map<string, number>;
}

export function createTally(): FuzzTally {
  return {
    cases: 0,
    passedWhole: 0,
    passedInPart: 0,
    refused: 0,
    nodeRefused: 0,
    refusals: new Map(),
  };
}

/** Adds the tally of another fuzzing process to `sum`. */
export function addTally(sum: FuzzTally, other: FuzzTally): void {
  sum.cases += other.cases;
  sum.passedWhole += other.passedWhole;
  sum.passedInPart += other.passedInPart;
  sum.refused += other.refused;
  sum.nodeRefused += other.nodeRefused;
  for (const [code, count] of other.refusals) countRefusal(sum, code, count);
}

/** Checks fuzz cases against Node's parser. One instance is reused for many cases. */
export class Differential {
  readonly tally = createTally();
  readonly #patina: Pick<PatinaReader, "requests" | "responses">;
  readonly #node = new NodeReader();

  /** Tests pass a deliberately faulty reader to verify that the check detects its bugs. */
  constructor(patina: Pick<PatinaReader, "requests" | "responses"> = new PatinaReader()) {
    this.#patina = patina;
  }

  /**
   * Checks case `index` of `seed`. Returns a description of the problem, or "" if there is none.
   * Even cases are client requests and odd cases are upstream responses.
   */
  check(seed: number, index: number): string {
    if (index % 2 === 1) return this.#checkResponses(seed, index);
    const text = requestStream(seed, index);
    return this.checkRequests(text, cutsOf(seed, index, text.length));
  }

  /** Checks the bytes that a client sends on one connection. */
  checkRequests(text: string, cuts: readonly number[]): string {
    const bytes = Buffer.from(text, "latin1");
    const reading = this.#patina.requests(bytes);
    this.#count(reading);
    const pieces = this.#patina.requests(bytes, cuts);
    const found =
      differenceInPieces(reading, pieces) ||
      this.#rawRequests(reading, bytes) ||
      firstOf(reading.messages, (message) => this.#passedRequest(message));
    return found === "" ? "" : `${found}\nrequests: ${JSON.stringify(text)}`;
  }

  #checkResponses(seed: number, index: number): string {
    const about = responseCase(seed, index);
    const bytes = Buffer.from(about.text, "latin1");
    const reading = this.#patina.responses(bytes, about);
    this.#count(reading);
    const pieces = this.#patina.responses(bytes, about, cutsOf(seed, index, bytes.length));
    const found =
      differenceInPieces(reading, pieces) ||
      this.#rawResponses(reading, bytes, about) ||
      this.#passedResponses(reading, about);
    return found === "" ? "" : `${found}\nresponses: ${JSON.stringify(about)}`;
  }

  /** Checks that both parsers agree on the raw input, up to the point where either stops. */
  #rawRequests(reading: PatinaReading, bytes: Buffer): string {
    const { messages, error } = this.#node.read(bytes, { kind: "requests" });
    return firstOf(reading.messages, (message, at) => {
      const other = messages[at];
      const isLast = at === messages.length - 1;
      const what = `request ${at} as received`;
      return (
        (other && message.target !== other.target ? `${what}: the targets differ` : "") ||
        sameMessage(what, message, { other, isTruncated: isLast && error !== "" })
      );
    });
  }

  /** Returns whether Node rejects a forwarded request for a reason unrelated to framing. */
  isRefusedByNode(message: ForwardedMessage): boolean {
    const { error } = this.#node.read(message.out, { kind: "requests" });
    return error !== "" && this.#isNodeOnlyError(error, message);
  }

  /**
   * Checks that Node parses the forwarded request, and the fixed message (sentinel) appended after
   * it, as Patina intended.
   */
  #passedRequest(message: ForwardedMessage): string {
    const reading = this.#readPassed(message.out, message.isComplete ? NEXT_REQUEST : NOTHING, {
      kind: "requests",
    });
    const { messages, error } = reading;
    if (error !== "" && this.#isNodeOnlyError(error, message)) return "";
    if (error !== "") return `Node rejects the forwarded request: ${error}`;
    const [first, next] = messages;
    const hosts = valuesOf(first, "host");
    return (
      sameMessage("forwarded request", message, { other: first, isTruncated: false }) ||
      (first?.target === message.targetOut ? "" : "the forwarded request has a different target") ||
      (hosts.length === 1 && hosts[0] === message.host
        ? ""
        : `the forwarded request has the hosts ${hosts.join()}`) ||
      countWrong(messages, message.isComplete ? 2 : 1) ||
      (next === undefined || next.target === "/next"
        ? ""
        : "the second request is not the sentinel")
    );
  }

  #rawResponses(reading: PatinaReading, bytes: Buffer, about: ResponseCase): string {
    const source = { kind: "responses", method: about.method, isEnd: true } as const;
    const { messages, error } = this.#node.read(bytes, source);
    // An HTTP/1.0 client gets no interim responses, so compare only the final one.
    const others = about.clientMinor === 0 ? messages.filter(isFinal) : messages;
    return firstOf(reading.messages, (message, at) => {
      const isLast = at === others.length - 1;
      const verdict = { other: others[at], isTruncated: isLast && error !== "" };
      return sameMessage(`response ${at} as received`, message, verdict);
    });
  }

  /**
   * Checks that Node parses the forwarded interim and final responses, and the fixed message
   * (sentinel) appended after them, as Patina intended.
   */
  #passedResponses({ messages: passed }: PatinaReading, about: ResponseCase): string {
    const last = passed.at(-1);
    if (last === undefined) return "";
    const hasNext = last.isComplete && last.isPersistent && last.status >= 200;
    const out = Buffer.concat(passed.map((message) => message.out));
    // A truncated response is followed by a reset, not by a normal end of stream.
    const isEnd = last.isComplete && !hasNext && last.status !== 101;
    const { messages, error } = this.#readPassed(out, hasNext ? NEXT_RESPONSE : NOTHING, {
      kind: "responses",
      method: about.method,
      isEnd,
    });
    if (error !== "" && this.#isNodeOnlyError(error, last)) return "";
    if (error !== "") return `Node rejects the forwarded response: ${error}`;
    return (
      firstOf(passed, (message, at) =>
        sameMessage(`forwarded response ${at}`, message, {
          other: messages[at],
          isTruncated: false,
        }),
      ) ||
      countWrong(messages, passed.length + (hasNext ? 1 : 0)) ||
      (!hasNext || messages.at(-1)?.status === 299 ? "" : "the last response is not the sentinel")
    );
  }

  #readPassed(out: Buffer, next: Buffer, source: Parameters<NodeReader["read"]>[1]): NodeReading {
    return this.#node.read(next.length === 0 ? out : Buffer.concat([out, next]), source);
  }

  #isNodeOnlyError(error: string, message: ForwardedMessage): boolean {
    const isOwn =
      (error === "HPE_INVALID_METHOD" && !isKnownToNode(message.method)) ||
      (NODE_ONLY_ERRORS.get(error)?.(message) ?? false);
    if (isOwn) this.tally.nodeRefused += 1;
    return isOwn;
  }

  #count({ messages, ending }: PatinaReading): void {
    const { tally } = this;
    tally.cases += 1;
    for (const { isComplete } of messages) {
      if (isComplete) tally.passedWhole += 1;
      else tally.passedInPart += 1;
    }
    if (typeof ending === "string") return;
    tally.refused += 1;
    countRefusal(tally, ending.refused, 1);
  }
}

interface OtherReading {
  /** Node's parse of the message. Undefined if Node stopped before reaching it. */
  readonly other: NodeMessage | undefined;
  /** Whether Node reported a parse error in the middle of this message. */
  readonly isTruncated: boolean;
}

/**
 * Compares Patina's and Node's parse of a message, as far as both got. Returns the difference, or
 * "".
 */
function sameMessage(
  what: string,
  message: ForwardedMessage,
  { other, isTruncated }: OtherReading,
) {
  if (other === undefined) return "";
  if (message.method !== other.method) return `${what}: the methods differ`;
  if (message.status !== other.status) return `${what}: the statuses differ`;
  if (message.isComplete && other.isComplete) {
    return message.body === other.body ? "" : `${what}: the bodies differ`;
  }
  // At least one parser stopped early. The parts that both parsed must match.
  if (message.isComplete && !isTruncated) return `${what}: complete for Patina but not for Node`;
  if (other.isComplete && !message.isRefused)
    return `${what}: complete for Node but not for Patina`;
  const [short, long] = [message.body, other.body].toSorted((a, b) => a.length - b.length);
  return long?.startsWith(short ?? "") ? "" : `${what}: the bodies start differently`;
}

/** Checks that fragmenting the input changes neither the forwarded bytes nor the parse error. */
function differenceInPieces(whole: PatinaReading, pieces: PatinaReading): string {
  if (JSON.stringify(whole.ending) !== JSON.stringify(pieces.ending)) {
    return (
      `fragmented input ends with ${JSON.stringify(pieces.ending)} instead of` +
      ` ${JSON.stringify(whole.ending)}`
    );
  }
  if (whole.messages.length !== pieces.messages.length)
    return "fragmenting changes the message count";
  return firstOf(whole.messages, (message, at) => {
    const other = pieces.messages[at] as ForwardedMessage;
    const isSame = message.out.equals(other.out) && message.end === other.end;
    return isSame ? "" : `fragmenting changes message ${at}`;
  });
}

/** Returns the offsets at which to split a case, in ascending order. */
export function cutsOf(seed: number, index: number, length: number): number[] {
  const prng = createPrng([seed, index, 5]);
  return [prng.below(length), prng.below(length), prng.below(length)].sort((a, b) => a - b);
}

function firstOf<Item>(items: readonly Item[], check: (item: Item, at: number) => string): string {
  for (let at = 0; at < items.length; at += 1) {
    const found = check(items[at] as Item, at);
    if (found !== "") return found;
  }
  return "";
}

function countWrong(messages: readonly NodeMessage[], expected: number): string {
  return messages.length === expected ? "" : `${messages.length} messages, not ${expected}`;
}

function valuesOf(message: NodeMessage | undefined, name: string): string[] {
  const headers = message?.headers ?? [];
  return headers.filter((_, at) => at % 2 === 1 && headers[at - 1]?.toLowerCase() === name);
}

function isFinal({ status }: NodeMessage): boolean {
  return status >= 200;
}

/**
 * Returns whether the text has a chunk extension that Node rejects and that RFC 9112 does not allow
 * a sender to generate.
 */
export function hasOddExtension(text: string): boolean {
  const lines = text.match(/^[0-9a-f]+;[^\r]*/gim) ?? [];
  return lines.some((line) => !GOOD_EXTENSIONS.test(line));
}

function countRefusal({ refusals }: FuzzTally, code: string, count: number): void {
  refusals.set(code, (refusals.get(code) ?? 0) + count);
}

/**
 * Node's parse errors that are acceptable for a forwarded message, each with its condition. None of
 * them affects framing.
 */
const NODE_ONLY_ERRORS: ReadonlyMap<string, (message: ForwardedMessage) => boolean> = new Map([
  // PRI is the method of the HTTP/2 connection preface.
  ["HPE_INVALID_VERSION", ({ method }) => method === "PRI"],
  // A chunk extension contains whitespace or has no name.
  ["HPE_STRICT", ({ out }) => hasOddExtension(out.toString("latin1"))],
  ["UPGRADE_BODY", ({ out }) => hasOddExtension(out.toString("latin1"))],
]);

const GOOD_EXTENSIONS =
  /^[0-9a-f]+(?:;[\w!#$%&'*+.^`|~-]+(?:=(?:[\w!#$%&'*+.^`|~-]+|"(?:[^"\\]|\\.)*"))?)+$/i;
const NOTHING = Buffer.alloc(0);
const NEXT_REQUEST = Buffer.from("GET /next HTTP/1.1\r\nHost: next\r\n\r\n");
const NEXT_RESPONSE = Buffer.from("HTTP/1.1 299 Next\r\nContent-Length: 0\r\n\r\n");
