/**
 * Accepts connections of a listening socket as bare handles, without a server to report to. It takes the
 * place of one function of Node's that is not documented, `onconnection` of the server's handle.
 */
import { Socket, type Server, type SocketConstructorOpts } from "node:net";
import type { StreamHandle } from "./handle-socket.ts";

/** Who takes the connections. */
export interface AcceptOptions {
  /** Small writes on it are not delayed. */
  readonly take: (handle: StreamHandle) => void;
  /** The system had one and could not give it, by Node's error number: no descriptor is left, say. */
  readonly lost: (errno: number) => void;
}

/** Once the server listens. Its own count of connections stays at 0. */
export function acceptSockets(server: Server, { take, lost }: AcceptOptions): void {
  const { _handle: listening } = server as Server & { readonly _handle: ListeningHandle };
  // Accepted sockets have what the listening one has: a system call less for each.
  listening.setNoDelay(true);
  listening.onconnection = (status, handle) => (status === 0 ? take(handle) : lost(status));
}

/** For connections that begin with TLS or a PROXY header, which are read from a stream. */
export function streamOf(handle: StreamHandle): Socket {
  // The types know other handles than Node itself gives.
  return new Socket({ handle, allowHalfOpen: true } as unknown as SocketConstructorOpts);
}

/** What Node listens with. */
interface ListeningHandle {
  onconnection: (status: number, handle: StreamHandle) => void;
  setNoDelay(isOn: boolean): number;
}
