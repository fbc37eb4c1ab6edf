/**
 * Adds HTTP/2 to an HTTP/1.1 server by intercepting its new connections. Without TLS, HTTP/2 is
 * detected by the connection preface (prior knowledge, RFC 9113, section 3.3). With TLS, it is
 * negotiated by ALPN. All other connections are passed to the HTTP/1.1 server unchanged.
 */
import type { Server } from "node:http";
import {
  constants,
  createServer,
  type Http2Server,
  type Http2ServerRequest,
  type ServerHttp2Session,
} from "node:http2";
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import { Server as TlsServer, type TLSSocket } from "node:tls";
import { Http2Response } from "./http-exchange.ts";

/** Handles a request. Resolves once the handler has stopped reading the request body. */
type ServeHttp2 = (request: Http2ServerRequest, response: Http2Response) => Promise<void>;

export class Http2Connections {
  readonly #http2: Http2Server;
  /** Number of open streams per connection. */
  readonly #streams = new Map<ServerHttp2Session, number>();
  /** Sockets whose protocol has not been detected yet. */
  readonly #undecided = new Set<Socket>();

  /** Intercepts every connection that `server` accepts from this point on. */
  constructor(server: Server, serve: ServeHttp2, streamsMax = STREAMS_MAX) {
    this.#http2 = createServer(
      {
        settings: { maxConcurrentStreams: streamsMax },
        maxSessionMemory: SESSION_MEMORY_MB,
      },
      (request, response) =>
        void serveWithTimeout(server.requestTimeout, serve, request, new Http2Response(response)),
    );
    this.#http2.on("session", (session) => this.#follow(session));
    const isSecure = server instanceof TlsServer;
    const event = isSecure ? "secureConnection" : "connection";
    const serveHttp1 = server.listeners(event);
    server.removeAllListeners(event);
    const give = (socket: Socket, isHttp2: boolean): void => {
      if (isHttp2) {
        // HTTP/1.1 can respond on a half-closed socket, but in HTTP/2 a FIN ends the connection.
        socket.allowHalfOpen = false;
        this.#http2.emit("connection", socket);
        return;
      }
      for (const listener of serveHttp1) listener.call(server, socket);
    };
    server.on(event, (socket: Socket) => {
      if (isSecure) give(socket, (socket as TLSSocket).alpnProtocol === "h2");
      else this.#readProtocol(socket, { limitMs: server.headersTimeout, give });
    });
  }

  /** Serves a connection that is known to use HTTP/2, and that no server has accepted. */
  accept(connection: Duplex): void {
    this.#http2.emit("connection", connection);
  }

  /** Sends GOAWAY so that clients use a different connection for new requests. */
  sendGoaway(): void {
    for (const session of this.#streams.keys()) {
      if (!session.destroyed) session.goaway(constants.NGHTTP2_NO_ERROR, STREAM_ID_MAX);
    }
  }

  /** Closes idle connections immediately, and the others when their open streams finish. */
  end(): void {
    for (const session of this.#streams.keys()) session.close();
  }

  /** Destroys all connections, including those whose protocol is still unknown. */
  destroy(): void {
    for (const session of this.#streams.keys()) session.destroy();
    for (const socket of this.#undecided) socket.destroy();
  }

  #follow(session: ServerHttp2Session): void {
    this.#streams.set(session, 0);
    const count = (change: number): void => {
      const open = this.#streams.get(session);
      if (open !== undefined) this.#streams.set(session, open + change);
    };
    session.on("stream", (stream) => {
      count(1);
      stream.once("close", () => count(-1));
    });
    session.once("close", () => this.#streams.delete(session));
    session.setTimeout(IDLE_MS, () => {
      if (this.#streams.get(session) === 0) session.close();
    });
  }

  /**
   * Detects the protocol from the first bytes, then passes the socket on with those bytes unread.
   */
  #readProtocol(
    socket: Socket,
    options: { limitMs: number; give: (socket: Socket, isHttp2: boolean) => void },
  ): void {
    const { limitMs, give } = options;
    let held: Buffer = Buffer.alloc(0);
    const onData = (bytes: Buffer): void => {
      held = held.length === 0 ? bytes : Buffer.concat([held, bytes]);
      const isLikePreface = PREFACE.startsWith(held.toString("latin1", 0, PREFACE.length));
      if (isLikePreface && held.length < PREFACE.length) return;
      stop();
      socket.pause();
      socket.unshift(held);
      give(socket, isLikePreface);
      if (!isLikePreface) socket.resume();
    };
    // Handle EOF and the header timeout as the HTTP/1.1 server would.
    const end = (): void => void socket.end();
    const timer = setTimeout(() => socket.end(TIMEOUT_RESPONSE), limitMs);
    const stop = (): void => {
      clearTimeout(timer);
      this.#undecided.delete(socket);
      socket.off("data", onData).off("end", end).off("close", stop).off("error", ignore);
    };
    this.#undecided.add(socket);
    socket.on("data", onData).on("end", end).on("close", stop).on("error", ignore);
  }
}

/**
 * Serves a request and resets its stream if the body is not complete within `limitMs`. Node's
 * HTTP/1.1 server has this timeout built in.
 */
async function serveWithTimeout(
  limitMs: number,
  serve: ServeHttp2,
  request: Http2ServerRequest,
  response: Http2Response,
): Promise<void> {
  const abortTimer = request.stream.endAfterHeaders
    ? undefined
    : setTimeout(() => response.destroy(), limitMs);
  request.once("end", () => clearTimeout(abortTimer));
  await serve(request, response);
  clearTimeout(abortTimer);
}

/** Ignores a socket error. The `close` event that follows does the cleanup. */
function ignore(): void {}

/**
 * The start of the HTTP/2 connection preface, enough to distinguish it from any HTTP/1.1 request.
 */
const PREFACE = "PRI * HTTP/2.0";
const TIMEOUT_RESPONSE = "HTTP/1.1 408 Request Timeout\r\nConnection: close\r\n\r\n";
/** Concurrent streams per connection, the same as in Corrosion. Clients queue further requests. */
const STREAMS_MAX = 200;
/** Memory limit per connection in MB, enough for every stream to buffer one part of a response. */
const SESSION_MEMORY_MB = 64;
/** Idle timeout for a connection. It is longer than clients keep unused connections open. */
const IDLE_MS = 120_000;
const STREAM_ID_MAX = 2 ** 31 - 1;
