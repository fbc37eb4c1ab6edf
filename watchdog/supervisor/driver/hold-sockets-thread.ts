/**
 * A thread that opens listening sockets and then blocks forever. The sockets stay open, but this
 * thread never accepts on them. The edge process inherits the descriptors and accepts the
 * connections. The thread can also write the process log, which needs no event loop either.
 *
 * The thread replies and blocks in the same event-loop iteration in which it started listening, so
 * its event loop never polls the sockets. For that reason every host must be an IP address, which
 * needs no DNS lookup.
 */
import {
  type AddressInfo,
  BoundSocket,
  type ListenOptions,
  type Server,
  createServer,
} from "node:net";
import { parentPort, workerData } from "node:worker_threads";
import { writeProcessLog } from "../../log/log-writer.ts";

export interface HolderOptions {
  /** Whether the thread writes the process log once it holds the sockets. */
  readonly writesLog: boolean;
}

export interface HolderData extends HolderOptions {
  /** Becomes 1 when the thread must close the sockets that are `isPublic`. */
  readonly closing: Int32Array;
}

/** One socket to open. See `ListenConfig.isDeferred`. */
export type HoldRequest = ListenOptions & {
  readonly isDeferred: boolean;
  readonly isPublic: boolean;
};

/** The thread's only reply. */
export type HoldReply =
  /** The sockets, in the order in which they were requested. */
  | { readonly kind: "held"; readonly sockets: readonly { fd: number; port: number }[] }
  /** `at` is the index of the socket that could not be opened. All others are closed again. */
  | { readonly kind: "failed"; at: number; readonly code: string; readonly message: string };

interface ListeningHandle {
  readonly fd: number;
}

type Socket = Server | BoundSocket;

parentPort?.once("message", (wanted: readonly HoldRequest[]) => open(wanted, []));

function open(wanted: readonly HoldRequest[], opened: Socket[]): void {
  const fail = (error: Error): void => {
    const code = "code" in error ? String(error.code) : "UNKNOWN";
    postReply({ kind: "failed", at: opened.length, code, message: error.message });
    for (const other of opened) other.close();
  };
  try {
    while (wanted[opened.length]?.isDeferred === true)
      opened.push(new BoundSocket(wanted[opened.length]));
  } catch (error) {
    return fail(error as Error);
  }
  const options = wanted[opened.length];
  if (options === undefined) return hold(opened, wanted);
  const server = createServer();
  server.once("error", fail);
  server.listen(options, () => open(wanted, [...opened, server]));
}

function hold(opened: readonly Socket[], wanted: readonly HoldRequest[]): void {
  const sockets = opened.map((socket) => {
    const { port } = socket.address() as AddressInfo;
    if (socket instanceof BoundSocket) return { fd: socket.fd(), port };
    // Node has no public API for a server's descriptor.
    const { _handle: handle } = socket as unknown as { readonly _handle: ListeningHandle };
    return { fd: handle.fd, port };
  });
  postReply({ kind: "held", sockets });
  const { writesLog, closing } = workerData as HolderData;
  const toClose = opened.filter((_, at) => wanted[at]?.isPublic);
  const closeIfDue = (): void => {
    if (Atomics.load(closing, 0) === 1) for (const socket of toClose.splice(0)) socket.close();
  };
  if (writesLog) writeProcessLog(closeIfDue);
  Atomics.wait(closing, 0, 0);
  closeIfDue();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
}

function postReply(reply: HoldReply): void {
  parentPort?.postMessage(reply);
}
