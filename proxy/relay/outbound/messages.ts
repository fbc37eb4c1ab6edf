/**
 * The messages of outbound sessions, and of the Unix socket through which an edge's threads reach its hub. See
 * docs/internals/relay.md. Either end can be of another version, so fields may only be added.
 */
import type { Socket } from "node:net";
import { parseObject } from "#model/settings/setting-values.ts";

/** The requests with which a hub opens a stream. */
export const STREAM_KINDS = { status: "status", session: "session" } as const;

/** The content of a `status` stream. */
export interface HostStatus {
  /** Identifies the run of the host's agent, as in its lease. */
  readonly instance: string;
  /** Whether the host's relay is waiting for its successor to connect. */
  readonly isRetiring: boolean;
}

export type HubRequest =
  /**
   * `open` joins the connection to a stream, `probe` pings the host, and `activity` requests `isSending`. A
   * hub treats an unknown kind as `probe`.
   */
  | { readonly kind: "open" | "probe" | "activity"; readonly host: string }
  /** `leases` has the instance that holds the lease of each host. */
  | { readonly kind: "list"; readonly leases?: readonly HostLease[] | undefined };

export type HostLease = readonly [host: string, instance: string];

export interface HubReply {
  /** Set if `open` or `probe` has succeeded. */
  readonly rttMs?: number | undefined;
  readonly isSending?: boolean;
  readonly hosts?: readonly HostSessionReport[];
}

/** The session on which an edge reaches an outbound-only host. */
export interface HostSessionReport {
  readonly host: string;
  readonly ip: string;
  readonly rttMs: number;
  readonly connectedAtMs: number;
  /** Number of the host's sessions, including those that are draining. */
  readonly sessions: number;
}

export function writeMessage(socket: Socket, message: HubRequest | HubReply): void {
  socket.write(`${JSON.stringify(message)}\n`);
}

/** Resolves with the next message, or with null after any failure. The peer must then wait for a response. */
export function readMessage<Message>(socket: Socket): Promise<Message | null> {
  const { promise, resolve } = Promise.withResolvers<Message | null>();
  const timer = setTimeout(() => socket.destroy(), MESSAGE_MS).unref();
  const chunks: Buffer[] = [];
  const onData = (chunk: Buffer): void => {
    chunks.push(chunk);
    if (socket.bytesRead > MESSAGE_BYTES_MAX) socket.destroy();
    else if (chunk.includes("\n")) resolve(parseObject(String(Buffer.concat(chunks))) as Message);
  };
  socket.on("data", onData);
  for (const event of ["error", "close"]) socket.on(event, () => resolve(null));
  return promise.finally(() => {
    clearTimeout(timer);
    socket.off("data", onData);
  });
}

/**
 * Time without a received byte after which either end closes a session. TCP doubles its retransmission
 * timeout, so a session can stay silent for twice as long as an outage lasts.
 */
export const SILENCE_MAX_MS = 120_000;
/** Number of sessions between a host and an edge from which congestion causes no further one. */
export const CONGESTED_SESSIONS_MAX = 8;
const MESSAGE_MS = 3_000;
const MESSAGE_BYTES_MAX = 16 * 2 ** 20;
