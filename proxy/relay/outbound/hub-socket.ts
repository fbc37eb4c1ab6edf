/** Binds a hub's Unix socket, which only Patina's user can open. */
import { once } from "node:events";
import { chmod, rm } from "node:fs/promises";
import { connect, type Server } from "node:net";
import { hubPathsOf } from "./messages.ts";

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

const BACKLOG = 4_096;
