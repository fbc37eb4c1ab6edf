/** Reserves free ports for processes that are started later. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { createServer, type Server } from "node:net";

/**
 * Returns `count` ports that are free for TCP and UDP on 127.0.0.1. Until this process exits, no
 * other caller of this function, in any process, gets the same ports. The ports are outside the
 * ephemeral range, where an outgoing connection could occupy them.
 */
export async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = [];
  for (let tries = 0; ports.length < count && tries < count * 20; tries++) {
    const port = PORT_MIN + Math.floor(Math.random() * CLAIM_DISTANCE);
    const claim = await listen(port + CLAIM_DISTANCE);
    if (claim === null) continue;
    if (await isFree(port)) {
      claim.unref();
      ports.push(port);
    } else await close(claim);
  }
  if (ports.length < count)
    throw new Error(`only ${ports.length} of ${count} free ports were found`);
  return ports;
}

async function isFree(port: number): Promise<boolean> {
  const server = await listen(port);
  if (server === null) return false;
  const socket = createSocket("udp4");
  const isBound = await new Promise<boolean>((resolve) => {
    socket.once("error", () => resolve(false));
    socket.bind(port, "127.0.0.1", () => resolve(true));
  });
  await Promise.all([close(server), new Promise<void>((resolve) => socket.close(() => resolve()))]);
  return isBound;
}

/** Listens on a port. Returns null if it is in use. */
async function listen(port: number): Promise<Server | null> {
  const server = createServer();
  const isListening = await new Promise<boolean>((resolve) => {
    server.once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => resolve(true));
  });
  return isListening ? server : null;
}

async function close(server: Server): Promise<void> {
  server.close();
  await once(server, "close");
}

/**
 * Lowest port to use, above those of common services. A port is reserved by listening on the port
 * `CLAIM_DISTANCE` above it, which is still below the ephemeral range of Linux (32768).
 */
const PORT_MIN = 15_000;
const CLAIM_DISTANCE = 8_500;
