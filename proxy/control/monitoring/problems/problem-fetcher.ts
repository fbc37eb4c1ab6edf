/**
 * Lets a worker host fetch an edge's list of problems on demand, by direct message.
 *
 * A request is a 32-bit ID. The response is deflated JSON in parts, each of which starts with that ID, its
 * 8-bit index and the 8-bit number of parts. After a loss, the worker host sends a new request.
 */
import { randomInt } from "node:crypto";
import { deflateRawSync, inflateRawSync } from "node:zlib";
import { z } from "zod";
import { PROBLEM_KINDS } from "#model/conditions/problem-kinds.ts";
import { type ActorId, DIRECT_PAYLOAD_BYTES_MAX } from "../../../../replica/types.ts";
import { evenPauses, resendQuery } from "../../edge-queries.ts";
import { firstProblems, type Problem } from "../../problem.ts";

interface ProblemFetcherOptions {
  readonly node: string;
  readonly send: (target: ActorId, payload: Uint8Array) => void;
  /** Returns the problems to respond with, and never rejects. Null on a worker host. */
  readonly list: (() => Promise<readonly Problem[]>) | null;
  /** Time after which a request is repeated. Defaults to `RETRY_MS`. */
  readonly retryMs?: number;
}

interface Request {
  readonly edge: ActorId;
  readonly parts: Map<number, Uint8Array>;
  readonly resolve: (problems: Problem[]) => void;
}

export class ProblemFetcher {
  readonly #options: ProblemFetcherOptions;
  readonly #requests = new Map<number, Request>();
  /** The latest request of each host that waits for the list in progress. */
  readonly #waiting = new Map<ActorId, number>();

  constructor(options: ProblemFetcherOptions) {
    this.#options = options;
  }

  /** Tries the edges in turn. Resolves with null if none of them responds. */
  async fetch(edges: readonly ActorId[]): Promise<Problem[] | null> {
    const { send, retryMs = RETRY_MS } = this.#options;
    const { promise: response, resolve } = Promise.withResolvers<Problem[]>();
    using requests = new DisposableStack();
    const sendRequest = (attempt: number): boolean => {
      const [id, edge] = [randomInt(2 ** 32), edges[attempt % edges.length]];
      if (edge === undefined) return false;
      this.#requests.set(id, { edge, parts: new Map(), resolve });
      requests.defer(() => void this.#requests.delete(id));
      send(edge, encodeId(id));
      return true;
    };
    const pausesMs = evenPauses(ATTEMPTS, retryMs);
    return (await resendQuery({ pausesMs, send: sendRequest, response })) ?? null;
  }

  /** Handles a direct message, and ignores one that is malformed. */
  receive(sender: ActorId, payload: Uint8Array): void {
    if (payload.length < ID_BYTES) return;
    const bytes = Buffer.from(payload);
    const id = bytes.readUInt32BE();
    if (bytes.length === ID_BYTES) return void this.#respond(sender, id);
    const request = this.#requests.get(id);
    const [index = 0, count = 0] = bytes.subarray(ID_BYTES);
    if (request?.edge !== sender || index >= count) return;
    request.parts.set(index, bytes.subarray(HEADER_BYTES));
    const parts = Array.from({ length: count }, (_, at) => request.parts.get(at) ?? []).flat();
    const problems = parts.length === count ? decode(Buffer.concat(parts)) : null;
    if (problems !== null) request.resolve(problems);
  }

  async #respond(sender: ActorId, id: number): Promise<void> {
    const { node, send, list } = this.#options;
    if (list === null) return;
    const isListing = this.#waiting.size > 0;
    this.#waiting.set(sender, id);
    if (isListing) return;
    const bytes = encode(await list(), node);
    const count = Math.ceil(bytes.length / PART_BYTES);
    for (const [target, latest] of this.#waiting) {
      for (let index = 0; index < count; index += 1) {
        const part = bytes.subarray(index * PART_BYTES, (index + 1) * PART_BYTES);
        send(target, Buffer.concat([encodeId(latest), Buffer.of(index, count), part]));
      }
    }
    this.#waiting.clear();
  }
}

function encodeId(id: number): Buffer {
  const bytes = Buffer.alloc(ID_BYTES);
  bytes.writeUInt32BE(id);
  return bytes;
}

/** Shortens the list until it fits. */
function encode(problems: readonly Problem[], node: string): Buffer {
  for (let count = problems.length; ; count = Math.floor(count / 2)) {
    const json = Buffer.from(JSON.stringify(firstProblems(problems, count, node)));
    const bytes = json.length <= JSON_BYTES_MAX ? deflateRawSync(json) : null;
    if (bytes !== null && bytes.length <= PARTS_MAX * PART_BYTES) return bytes;
  }
}

/** Returns null if the response is invalid, which the caller reports as a missing response. */
function decode(bytes: Buffer): Problem[] | null {
  try {
    const json = inflateRawSync(bytes, { maxOutputLength: JSON_BYTES_MAX }).toString();
    return z.array(problemSchema()).parse(JSON.parse(json));
  } catch {
    return null;
  }
}

function problemSchema() {
  return z.object({
    // A later version may add kinds.
    kind: z.enum(PROBLEM_KINDS).catch("source"),
    severity: z.enum(["critical", "warning"]),
    subject: z.string(),
    message: z.string(),
    code: z.string().optional(),
    remedy: z.string().optional(),
  });
}

const ID_BYTES = 4;
const HEADER_BYTES = ID_BYTES + 2;
const PART_BYTES = DIRECT_PAYLOAD_BYTES_MAX - HEADER_BYTES;
/** Keeps a response small enough that it is rarely lost in part. */
const PARTS_MAX = 16;
const JSON_BYTES_MAX = 1_048_576;
/** The attempts together outlast the edge's own waits for its scan and for the other regions. */
const ATTEMPTS = 5;
const RETRY_MS = 500;
