/** Starts a replica's admin socket server and connects it to the admin commands. */
import type { Logger } from "#base/logger.ts";
import { performAdmin, type AdminContext, type AdminProcessServices } from "./admin-commands.ts";
import { AdminServer, SOCKET_PATH_BYTES_MAX } from "./admin-server.ts";

/** The admin socket's path, and the process services that its commands use. */
export interface AdminOptions extends AdminProcessServices {
  readonly path: string;
  /**
   * Whether `path` is the default. If a default path is too long, the replica runs without a
   * socket.
   */
  readonly isDefaultPath: boolean;
}

/**
 * Starts the admin server. Returns null if the default path is too long. Rejects with `ADMIN_BIND`.
 */
export async function openAdmin(
  options: AdminOptions,
  context: Omit<AdminContext, keyof AdminProcessServices> & { readonly log: Logger },
): Promise<AdminServer | null> {
  const { path, isDefaultPath, ...surroundings } = options;
  const { log, ...parts } = context;
  if (isDefaultPath && Buffer.byteLength(path) > SOCKET_PATH_BYTES_MAX) {
    log.warn?.(
      "admin-off",
      `the admin socket is disabled because its path ${path} is too long; set admin.path`,
    );
    return null;
  }
  const all: AdminContext = { ...parts, ...surroundings };
  const server = new AdminServer({ path, log, handler: (request) => performAdmin(all, request) });
  await server.listen();
  return server;
}
