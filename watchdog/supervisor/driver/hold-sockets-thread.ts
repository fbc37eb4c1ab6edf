/**
 * A thread that opens listening sockets and then blocks forever. The sockets stay open, but this
 * thread never accepts on them. The edge process inherits the descriptors and accepts the
 * connections. The thread can also write the process log, which needs no event loop either.
 *
 * The thread replies and blocks in the same event-loop iteration in which it started listening, so
 * its event loop never polls the sockets. For that reason every host must be an IP address, which
 * needs no DNS lookup.
 */
import { type ListenOptions, type Server, createServer } from "node:net";
import { parentPort, workerData } from "node:worker_threads";
import { writeProcessLog } from "../../log/log-writer.ts";

export interface HolderOptions {
  /** Whether the thread writes the process log once it holds the sockets. */
  readonly writesLog: boolean;
}

/** The thread's only reply. */
export type HoldReply =
  /** The sockets, in the order in which they were requested. */
  | { readonly kind: "held"; readonly sockets: readonly { fd: number; port: number }[] }
  /** `at` is the index of the socket that could not be opened. All others are closed again. */
  | { readonly kind: "failed"; at: number; readonly code: string; readonly message: string };

interface ListeningHandle {
  readonly fd: number;
  setNoDelay(isOn: boolean): number;
}

parentPort?.once("message", (wanted: readonly ListenOptions[]) => open(wanted, []));

function open(wanted: readonly ListenOptions[], servers: readonly Server[]): void {
  const options = wanted[servers.length];
  if (options === undefined) return hold(servers);
  const server = createServer();
  server.once("error", (error) => {
    const code = "code" in error ? String(error.code) : "UNKNOWN";
    postReply({ kind: "failed", at: servers.length, code, message: error.message });
    for (const other of servers) other.close();
  });
  server.listen(options, () => open(wanted, [...servers, server]));
}

function hold(servers: readonly Server[]): void {
  const sockets = servers.map((server) => {
    // Node has no public API for the descriptor.
    const { _handle: handle } = server as unknown as { readonly _handle: ListeningHandle };
    // Accepted sockets inherit this option. An edge cannot set it on a socket that its threads share.
    handle.setNoDelay(true);
    const address = server.address();
    const port = typeof address === "object" && address !== null ? address.port : 0;
    return { fd: handle.fd, port };
  });
  postReply({ kind: "held", sockets });
  if ((workerData as HolderOptions).writesLog) writeProcessLog();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
}

function postReply(reply: HoldReply): void {
  parentPort?.postMessage(reply);
}
