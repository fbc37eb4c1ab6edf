/**
 * Dispatches the events of a thread's client sockets to their owners. All sockets share the same
 * listener functions, and each socket stores its owner. This keeps idle connections small, and lets
 * a socket be handed over when its client turns out to use HTTP/2.
 */
import type { ClientSocket, ReadInto } from "./types.ts";
import type { ReadBuffers, ReadTarget } from "./read-buffers.ts";

/** The connection object that owns a client socket and receives its events. */
export interface SocketUser {
  readonly readTarget: ReadTarget;
  /** Receives the bytes up to `end`, which are valid only during the call. */
  bytesReceived(bytes: Buffer, end: number): void;
  /** Returns the buffer for the next read, or undefined to keep the current one. */
  nextBuffer(): Buffer | undefined;
  /** Called when the client has closed its sending side. */
  clientEnded(): void;
  /** Called when all buffered writes have been flushed. */
  socketDrained(): void;
  socketClosed(): void;
}

/** Makes `user` the owner of a new socket and subscribes it to the socket's events. */
export function useSocket(socket: ClientSocket, user: SocketUser): void {
  (socket as UsedSocket)[USER] = user;
  socket.on("end", ended);
  socket.on("drain", drained);
  socket.on("close", closed);
}

/** Transfers a socket that already has an owner to `user`. */
export function transferSocket(socket: ClientSocket, user: SocketUser): void {
  (socket as UsedSocket)[USER] = user;
}

/**
 * Returns the `onread` option that all client sockets share. Its `buffer` function is called right
 * after each read without a socket argument, so it uses the connection that was read last.
 */
export function readIntoOf(buffers: ReadBuffers): ReadInto {
  let last: SocketUser | null = null;
  return {
    buffer: () => {
      const user = last;
      last = null;
      return user === null ? buffers.shared : user.nextBuffer();
    },
    callback(length, bytes) {
      const socket = this as UsedSocket;
      // A socket that is being rejected has no owner.
      if (!(USER in this)) return true;
      socket[USER].bytesReceived(bytes as Buffer, length);
      last = socket[USER];
      last.readTarget.endRead(bytes as Buffer, length);
      return true;
    },
  };
}

/** Creates an event listener that all sockets share and that calls the socket's owner. */
function shared(notify: (user: SocketUser) => void) {
  return function (this: ClientSocket): void {
    notify((this as UsedSocket)[USER]);
  };
}

const ended = shared((user) => user.clientEnded());
const drained = shared((user) => user.socketDrained());
const closed = shared((user) => {
  user.readTarget.close();
  user.socketClosed();
});

const USER = Symbol("user");
type UsedSocket = ClientSocket & { [USER]: SocketUser };
