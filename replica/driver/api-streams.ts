/**
 * Opens and accepts the QUIC streams on which members send API requests to each other.
 *
 * The client sends a hello and waits for the server's, so no token reaches a peer that does not serve such
 * streams. After that, the frames carry the bytes of one HTTP/2 connection. A peer allows only 32 streams, which
 * sync needs too, so each request cannot have a stream of its own.
 */
import type { Duplex } from "node:stream";
import { errorText } from "#base/errors.ts";
import { failure, type Result, success } from "#base/result.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { GossipConfig } from "../config.ts";
import { isPeerOf } from "../core/swim/actor.ts";
import type { Swim } from "../core/swim/swim.ts";
import type { ActorId, Address, BiStream, Transport } from "../types.ts";
import { isResetByPeer } from "./quic/streams/bi-stream.ts";
import { SILENCE_MS, StreamConnection } from "./stream-connection.ts";

export interface ConnectFailure {
  /** A peer is `unsupported` if it runs Corrosion, or a release without API streams. */
  readonly kind: "down" | "unsupported" | "failed";
  readonly reason: string;
}

interface ApiStreamsOptions {
  readonly gossip: GossipConfig;
  readonly swim: Pick<Swim, "self" | "memberById">;
  readonly transport: Pick<Transport, "openBi">;
  /** Passes a connection to this replica's API. */
  readonly serve: (connection: Duplex) => void;
}

export class ApiStreams {
  readonly #options: ApiStreamsOptions;
  /** Requests carry tokens, so both ends must have proved that they are members. */
  readonly #isMutual: boolean;

  constructor(options: ApiStreamsOptions) {
    const { plaintext, tls } = options.gossip;
    this.#options = options;
    this.#isMutual =
      !plaintext && tls?.client !== undefined && tls.ca_file !== undefined && !tls.insecure;
  }

  /** Returns whether the actor is this replica, or a member that is alive or suspect. */
  isUp(actorId: ActorId): boolean {
    return actorId === this.#options.swim.self.id || this.#addressOf(actorId) !== null;
  }

  /** Opens a connection to another member's API. The caller must send something at least every `SILENCE_MS`. */
  async connect(target: ActorId, timeoutMs: number): Promise<Result<Duplex, ConnectFailure>> {
    const address = this.#addressOf(target);
    if (address === null) return failure({ kind: "down", reason: "it is down" });
    if (!this.#isMutual)
      return failure({ kind: "down", reason: "this host gossips without mutual TLS" });
    const opening = this.#options.transport.openBi(address);
    const greeting = opening.then((stream) => this.#greet(stream, target), failed);
    const result = await withinLimit(greeting, timeoutMs, null);
    if (result?.ok === true) return result;
    void opening.then(
      (stream) => stream.abort(),
      // `greeting` reports this failure, unless the time was already up.
      () => undefined,
    );
    return result ?? failed("it does not respond");
  }

  /** Takes over a stream whose first frame is a hello. */
  accept(stream: BiStream): void {
    if (!this.#isMutual) return stream.abort();
    this.#sendHello(stream);
    const connection = new StreamConnection(stream);
    stream.onFrame((frame) => connection.receive(frame));
    this.#options.serve(connection);
  }

  #greet(stream: BiStream, target: ActorId): Promise<Result<Duplex, ConnectFailure>> {
    return new Promise((resolve) => {
      stream.onBroken((error) => {
        const kind = isResetByPeer(error) ? "unsupported" : "failed";
        resolve(failure({ kind, reason: error.message }));
      });
      let receive = (frame: Uint8Array | null): void | Promise<void> => {
        receive = () => undefined;
        if (frame === null) return resolve(failed("it is starting"));
        if (!isApiHello(frame))
          return resolve(failure({ kind: "unsupported", reason: "no hello" }));
        if (!helloOf(target).equals(frame)) return resolve(failed("another host has its address"));
        const connection = new StreamConnection(stream);
        receive = (next) => connection.receive(next);
        resolve(success(connection));
      };
      stream.onFrame((frame) => receive(frame));
      this.#sendHello(stream);
    });
  }

  #sendHello(stream: BiStream): void {
    // `onBroken` reports a failed stream.
    stream.send(helloOf(this.#options.swim.self.id)).catch(() => undefined);
  }

  #addressOf(actorId: ActorId): Address | null {
    const { swim } = this.#options;
    const member = swim.memberById(actorId);
    if (member === undefined || member.state === "down") return null;
    return isPeerOf(swim.self, member.actor) ? member.actor.addr : null;
  }
}

/** Returns whether a stream's first frame is the hello of an API stream. A sync session starts with zeros. */
export function isApiHello(frame: Uint8Array): boolean {
  return MAGIC.equals(frame.subarray(0, MAGIC.length));
}

/** Rejects any stream before the replica has joined. An API stream gets FIN, because a reset means "unsupported". */
export function rejectEarlyStream(stream: BiStream): void {
  const timer = setTimeout(() => stream.abort(), SILENCE_MS).unref();
  stream.onFrame((frame) => {
    if (frame !== null && isApiHello(frame)) return stream.finish();
    clearTimeout(timer);
    stream.abort();
  });
}

function helloOf(actorId: ActorId): Buffer {
  return Buffer.concat([MAGIC, Buffer.from(actorId)]);
}

function failed(error: unknown): Result<never, ConnectFailure> {
  return failure({ kind: "failed", reason: errorText(error) });
}

const MAGIC = Buffer.from("PTAP");
