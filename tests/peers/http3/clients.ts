/**
 * Controls third-party HTTP/3 clients, each in a child process. They connect only to the loopback
 * address. A test that uses one passes `needs("quic-go")` or `needs("aioquic")`.
 *
 *     using client = new Http3Client("quic-go");
 *     const connection = await client.connect({ port, serverName: "app.test" });
 *     const { status, body } = await connection.fetch({ path: "/" });
 *
 * A failed operation rejects with the library's error message.
 */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { PEERS } from "../../support/peer-catalog.ts";

export const HTTP3_CLIENTS = ["quic-go", "aioquic"] as const;
export type Http3ClientName = (typeof HTTP3_CLIENTS)[number];

type Fields = Readonly<Record<string, string>>;

export interface ConnectOptions {
  readonly port: number;
  readonly serverName: string;
  /** Connects to ::1 instead of 127.0.0.1. */
  readonly isIpv6?: boolean;
  /** Source address, such as 127.0.0.2. */
  readonly localAddress?: string;
  /** CA that must have signed the server's certificate. By default, any certificate is accepted. */
  readonly caFile?: string;
  /** Client certificate, with `keyFile`. */
  readonly certFile?: string;
  readonly keyFile?: string;
  readonly idleTimeoutMs?: number;
  /** Only quic-go. aioquic applies the idle timeout to the handshake. */
  readonly handshakeTimeoutMs?: number;
  /** Only aioquic: the one cipher suite to offer, such as `TLS_AES_256_GCM_SHA384`. */
  readonly cipher?: string;
  /** Only aioquic: the `id` of the connection whose session ticket to offer. */
  readonly resumes?: number;
  /** Only quic-go: the fixed flow control window of each response. */
  readonly windowBytes?: number;
}

interface RequestOptions {
  readonly method?: string;
  /** Defaults to the connection's server name. */
  readonly authority?: string;
  readonly path?: string;
  readonly headers?: Fields;
  /** Trailers to send after the body. */
  readonly trailers?: Fields;
}

export interface LoadOptions extends ConnectOptions, Omit<RequestOptions, "trailers"> {
  readonly connections: number;
  /** Number of concurrent requests on each connection. */
  readonly streams: number;
  /** Total number of requests. By default, the load runs until `finish` is called. */
  readonly requests?: number;
  /** Number of requests after which a connection is replaced. By default, there is no limit. */
  readonly perConnect?: number;
  /** Leaves the connections open after their last request. */
  readonly shouldKeepOpen?: boolean;
}

interface LoadCounts {
  /** Number of requests by status and body length, such as `200 1024`, or by error message. */
  readonly outcomes: Readonly<Record<string, number>>;
  /** Number of connections that were opened. */
  readonly connections: number;
}

export interface Load {
  counts(): Promise<LoadCounts>;
  /** Waits for all `requests`, or stops a load that has no such limit. */
  finish(): Promise<LoadCounts>;
}

interface ResponseHead {
  readonly status: number;
  readonly headers: Fields;
}

interface ResponseBody {
  readonly body: Buffer;
  /** Empty until the complete body has been read. */
  readonly trailers: Fields;
}

interface Http3Stream {
  /** Sends part of the body. With quic-go, this waits while flow control blocks the stream. */
  write(data: Buffer | string): Promise<void>;
  end(): Promise<void>;
  response(): Promise<ResponseHead>;
  /**
   * Reads `bytes` bytes, or all up to the end of the body. Only quic-go applies back-pressure to a
   * body that is not being read.
   */
  read(bytes?: number): Promise<ResponseBody>;
  /** Resets both directions with H3_REQUEST_CANCELLED. */
  cancel(): Promise<void>;
}

export interface Http3Connection {
  readonly id: number;
  readonly cipher: string;
  /** Only quic-go: the group of the key exchange. */
  readonly group?: string;
  /** DNS names in the server's certificate. A resumed session has none. */
  readonly certificateNames: readonly string[];
  /** Sends a request and reads its complete response. */
  fetch(
    request?: RequestOptions & { body?: Buffer | string },
  ): Promise<ResponseHead & ResponseBody>;
  /** Sends a request's head. With `hasBody`, the caller sends the body and calls `end`. */
  open(request?: RequestOptions & { hasBody?: boolean }): Promise<Http3Stream>;
  /** Moves the connection to a new port and connection ID, and optionally to a new address. */
  migrate(localAddress?: string): Promise<void>;
  /** Only aioquic. Moves the connection back to the port that it last had on this address. */
  returnTo(localAddress: string): Promise<void>;
  /** Only aioquic. Stops responding to PATH_CHALLENGE, so that no further address is validated. */
  ignorePathChallenges(): Promise<void>;
  /** Only aioquic. Issues one connection ID that retires all earlier ones. */
  retireConnectionIds(): Promise<void>;
  /** Only aioquic. Returns whether the server has sent a session ticket. */
  hasTicket(): Promise<boolean>;
  /** Only aioquic. Returns whether that ticket permits 0-RTT. */
  allowsEarlyData(): Promise<boolean>;
  /** Only aioquic. Acknowledges the received packets, and waits for one round trip. */
  ping(): Promise<void>;
  /** Only aioquic. quic-go updates its keys by itself after the first 100 packets. */
  updateKeys(): Promise<void>;
  /** Only aioquic. Opens and resets streams until `count` is reached or the connection is closed. */
  resetStreams(count: number): Promise<void>;
  /** Only aioquic. Opens `count` streams and sends these bytes on each, without ending them. */
  sendRaw(count: number, data: Buffer): Promise<void>;
  /** Waits until the connection is closed, and returns the reason. */
  closed(): Promise<string>;
  close(): Promise<void>;
}

export class Http3Client implements Disposable {
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>();
  #lastId = 0;

  /** `launcher` is a command prefix, which can run the client in a test's network namespace. */
  constructor(name: Http3ClientName, launcher: readonly string[] = []) {
    const args = name === "aioquic" ? [join(import.meta.dirname, "aioquic-client.py")] : [];
    const env = { ...process.env, QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING: "true" };
    const [program = "", ...rest] = [...launcher, PEERS[name].executables[0] ?? "", ...args];
    this.#child = spawn(program, rest, { env, stdio: ["pipe", "pipe", "inherit"] });
    createInterface(this.#child.stdout).on("line", (line) => {
      const { id, result, error } = JSON.parse(line) as Reply;
      if (error === undefined) this.#pending.get(id)?.resolve(result);
      else this.#pending.get(id)?.reject(new Error(error));
      this.#pending.delete(id);
    });
    this.#child.on("close", (code, signal) => {
      const error = new Error(`${name} exited with ${code ?? signal}`);
      for (const { reject } of this.#pending.values()) reject(error);
    });
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  async connect(options: ConnectOptions): Promise<Http3Connection> {
    type Handshake = Pick<Http3Connection, "cipher" | "group" | "certificateNames">;
    const [connection, handshake] = await this.#create<Handshake>("connect", {
      ...TIMEOUTS,
      ...options,
    });
    const open: Http3Connection["open"] = (request) =>
      this.#open({ connection, authority: options.serverName, ...request });
    return {
      ...handshake,
      id: connection,
      open,
      fetch: async ({ body, ...request } = {}) => {
        const hasBody = body !== undefined;
        const stream = await open({ method: hasBody ? "POST" : "GET", ...request, hasBody });
        if (hasBody) await stream.write(body).then(() => stream.end());
        return { ...(await stream.response()), ...(await stream.read()) };
      },
      migrate: (localAddress) => this.#call("migrate", { connection, localAddress }),
      returnTo: (localAddress) =>
        this.#call("migrate", { connection, localAddress, isReturning: true }),
      ignorePathChallenges: () => this.#call("ignorePathChallenges", { connection }),
      retireConnectionIds: () => this.#call("retireConnectionIds", { connection }),
      hasTicket: () => this.#call("hasTicket", { connection }),
      allowsEarlyData: () => this.#call("allowsEarlyData", { connection }),
      ping: () => this.#call("ping", { connection }),
      updateKeys: () => this.#call("updateKeys", { connection }),
      resetStreams: (count) => this.#call("resetStreams", { connection, count }),
      sendRaw: (count, data) =>
        this.#call("sendRaw", { connection, count, data: data.toString("base64") }),
      closed: async () => (await this.#call<{ reason: string }>("closed", { connection })).reason,
      close: () => this.#call("close", { connection }),
    };
  }

  /** Only quic-go. Starts sending GET requests, and reconnects as quic-go's users would. */
  async startLoad(options: LoadOptions): Promise<Load> {
    const { serverName: authority, requests } = options;
    const command = { ...TIMEOUTS, ...REQUEST, authority, ...options };
    const [stream] = await this.#create("startLoad", command);
    return {
      counts: () => this.#call("loadCounts", { stream }),
      finish: () => this.#call("finishLoad", { stream, requests }),
    };
  }

  /** Kills the client. Operations that are still pending never settle. */
  [Symbol.dispose](): void {
    this.#pending.clear();
    this.#child.stdin.destroy();
    this.#child.kill("SIGKILL");
  }

  async #open(request: object): Promise<Http3Stream> {
    const [stream] = await this.#create("open", { ...REQUEST, ...request });
    return {
      write: (data) => this.#call("write", { stream, data: Buffer.from(data).toString("base64") }),
      end: () => this.#call("end", { stream }),
      response: () => this.#call("response", { stream }),
      read: async (bytes = Number.MAX_SAFE_INTEGER) => {
        type Read = { data: string | null; trailers: Fields };
        const { data, trailers } = await this.#call<Read>("read", { stream, bytes });
        return { body: Buffer.from(data ?? "", "base64"), trailers };
      },
      cancel: () => this.#call("cancel", { stream }),
    };
  }

  /** Runs a command that creates an object. Later commands refer to the object by that command's ID. */
  async #create<T>(op: string, fields: object): Promise<[id: number, result: T]> {
    const id = this.#lastId + 1;
    return [id, await this.#call<T>(op, fields)];
  }

  #call<T>(op: string, fields: object): Promise<T> {
    const id = ++this.#lastId;
    const reply = Promise.withResolvers<unknown>();
    this.#pending.set(id, reply);
    this.#child.stdin.write(`${JSON.stringify({ ...fields, id, op })}\n`);
    return reply.promise as Promise<T>;
  }
}

interface Reply {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: string;
}

/** These are long enough that no test depends on the speed of its host. */
const TIMEOUTS = { idleTimeoutMs: 120_000, handshakeTimeoutMs: 60_000 };
const REQUEST = { method: "GET", path: "/", hasBody: false };
