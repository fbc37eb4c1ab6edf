/** The host's end of a relay session. It turns each CONNECT request into a socket, and ends without losing one. */
import { HTTP2_ERROR } from "../../http2/core/frames.ts";
import { HandleSocket } from "../../sockets/handle-socket.ts";
import type { ReadInto } from "../../sockets/types.ts";
import { requestOf, sendStatus, type Status, STOPPING_CODE } from "../protocol.ts";
import { RelaySession, type RelaySessionOptions } from "../relay-session.ts";
import type { SendScheduler } from "../send-scheduler.ts";
import type { StreamHandle } from "../stream-handle.ts";

/** An edge's request for a service. Its socket is paused. */
export interface ServiceRequest {
  readonly socket: HandleSocket;
  /** The text to compare with those of the published services. */
  readonly text: string;
  /** Sends `OK` after the service is connected. */
  readonly accept: (appId: string) => void;
  /** Sends the status, and closes the socket. */
  readonly reject: (status: Status) => void;
}

interface HostSessionOptions extends Pick<
  RelaySessionOptions,
  "socket" | "peer" | "share" | "layer" | "scheduler" | "onGoAway"
> {
  /** The default is to drain the session. */
  readonly onUnfit?: RelaySessionOptions["onUnfit"];
  readonly onread: ReadInto;
  readonly onRequest: (request: ServiceRequest, handle: StreamHandle) => void;
}

export class HostSession {
  readonly #session: RelaySession;
  /** The stream ID of the latest GOAWAY. */
  #lastId = 2 ** 31 - 1;
  #timer: NodeJS.Timeout | undefined;

  constructor({ onread, onRequest, ...options }: HostSessionOptions) {
    const session: RelaySession = (this.#session = new RelaySession({
      side: "host",
      onUnfit: () => this.leave(false),
      ...options,
      onGoAwayAcknowledged: () => this.#finish(),
      onStream: (handle, fields) => {
        const stream = new HandleSocket(handle, onread);
        handle.flushesOnReset = true;
        stream.readsAfterReset = true;
        stream.pause();
        const request: ServiceRequest = {
          socket: stream,
          text: requestOf(fields),
          accept: (appId) => {
            handle.appId = appId;
            sendStatus(session.engine, handle.stream, "OK");
          },
          reject: (status) => {
            sendStatus(session.engine, handle.stream, status);
            stream.destroy();
          },
        };
        onRequest(request, handle);
      },
    }));
    options.socket.on("close", () => clearTimeout(this.#timer));
  }

  get scheduler(): SendScheduler {
    return this.#session.scheduler;
  }

  receive(bytes: Uint8Array, length: number): void {
    this.#session.receive(bytes, length);
  }

  ping(): void {
    this.#session.engine.wakePeer();
  }

  /**
   * Makes the edge open no more streams and close its idle ones, and closes the session after the others. If
   * `isStopping` is set, the edge also ends its WebSockets.
   */
  leave(isStopping: boolean): void {
    const { engine } = this.#session;
    if (engine.isClosed) return;
    engine.goAway();
    this.#timer ??= setTimeout(() => {
      engine.sendGoAway(engine.holdStreams(), HTTP2_ERROR.none);
      this.#finish();
    }, ACKNOWLEDGEMENT_WAIT_MS).unref();
    if (isStopping) engine.sendGoAway(this.#lastId, STOPPING_CODE);
  }

  #finish(): void {
    clearTimeout(this.#timer);
    this.#lastId = this.#session.engine.holdStreams();
    this.#session.finish();
  }
}

/** Time for which streams in transit are still accepted. The edge repeats later ones on another session. */
const ACKNOWLEDGEMENT_WAIT_MS = 1_000;
