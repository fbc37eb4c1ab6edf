/** Tests a host's relay for `patina explain` and `patina relay check`, without sending application data. */
import { Duplex } from "node:stream";
import { NODE_SOCKETS } from "../../sockets/node-sockets.ts";
import { ReadBuffers } from "../../sockets/read-buffers.ts";
import type { UpstreamSocket } from "../../upstream/dial.ts";
import type { NamedService } from "../protocol.ts";
import { RelayConnection, type RelayRoute } from "./relay-connection.ts";

type ProbedRoute = Pick<RelayRoute, "peers" | "name" | "relay">;

/**
 * Returns the code of the failure, or null if the host accepts this edge and connects it to `service`.
 * `inspect` receives the connection to the service, which stays open until its promise settles.
 */
export async function probeRelay(
  route: ProbedRoute,
  service?: NamedService,
  inspect?: (stream: Duplex) => Promise<unknown>,
): Promise<string | null> {
  const { promise, resolve, reject } = Promise.withResolvers<string | null>();
  const buffer = new ReadBuffers().shared;
  const connection = new RelayConnection({ ...route, sockets: NODE_SOCKETS, oneWayMs: 0, buffer });
  const timer = setTimeout(
    () => resolve(connection.isGreeted ? "EHOSTUNREACH" : connection.timeoutCode),
    TIMEOUT_MS,
  );
  connection.onFailure = resolve;
  if (service === undefined) connection.onGreeting = () => resolve(null);
  else
    connection.open(service, () => {
      clearTimeout(timer);
      const stream = streamOf(connection.socket);
      Promise.resolve(inspect?.(stream)).then(() => resolve(null), reject);
      const callback = (length: number, bytes: Uint8Array): boolean => {
        if (!stream.push(Buffer.copyBytesFrom(bytes, 0, length))) connection.socket.pause();
        return true;
      };
      return { buffer: () => buffer, callback };
    });
  try {
    return await promise;
  } finally {
    clearTimeout(timer);
    connection.close();
  }
}

/** Returns a stream that writes to a socket. The caller pushes the socket's bytes. */
function streamOf(socket: UpstreamSocket): Duplex {
  const stream = new Duplex({
    read: () => socket.resume(),
    write: (bytes: Buffer, _encoding, done) => void socket.write(bytes, () => done()),
  });
  socket.on("end", () => stream.push(null));
  socket.on("close", () => stream.push(null));
  return stream;
}

/** Allows for two lost SYN packets. */
const TIMEOUT_MS = 4_000;
