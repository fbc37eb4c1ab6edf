/** Locates and binds a hub's Unix socket, which only Patina's user can open. */
import { once } from "node:events";
import { openSync } from "node:fs";
import { chmod, rm } from "node:fs/promises";
import { connect, type Server } from "node:net";

/** Returns the paths at which a hub may listen. An edge has several hubs during an upgrade. */
export function hubPathsOf(stateFolder: string): string[] {
  const directory = shortPathOf(stateFolder);
  return [0, 1, 2, 3].map((slot) => `${directory}/hub${slot}.sock`);
}

/** Listens on the first path that no other hub uses. */
export async function listenAsHub(server: Server, stateFolder: string): Promise<void> {
  const paths = hubPathsOf(stateFolder);
  for (const path of paths) {
    if (await isStale(path)) await rm(path, { force: true });
    try {
      await once(server.listen({ path, backlog: BACKLOG }), "listening");
      return await chmod(path, 0o600);
    } catch (error) {
      server.close();
      const isTaken = (error as NodeJS.ErrnoException).code === "EADDRINUSE";
      if (!isTaken || path === paths.at(-1)) throw error;
    }
  }
}

/** Returns whether a path is the socket of a relay that was killed. */
async function isStale(path: string): Promise<boolean> {
  const socket = connect(path);
  try {
    await once(socket, "connect");
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ECONNREFUSED";
  } finally {
    socket.destroy();
  }
}

/** Returns a path through `/proc` for a directory whose own path is too long for a socket. */
function shortPathOf(directory: string): string {
  if (Buffer.byteLength(directory) <= DIRECTORY_BYTES_MAX) return directory;
  try {
    return `/proc/self/fd/${FD_BY_DIRECTORY.getOrInsertComputed(directory, () => openSync(directory, "r"))}`;
  } catch {
    // The caller's listen or connect then fails, and the next call tries again.
    return directory;
  }
}

/** A thread uses one state directory, and keeps it open because closing a server unlinks its path. */
const FD_BY_DIRECTORY = new Map<string, number>();
/** Linux allows 107 bytes, including the socket's name. */
const DIRECTORY_BYTES_MAX = 97;
const BACKLOG = 4_096;
