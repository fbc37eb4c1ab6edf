/** Selects the socket implementation for a thread. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { NativeSockets } from "./native-sockets.ts";
import { NODE_SOCKETS } from "./node-sockets.ts";
import type { Sockets } from "./types.ts";

/**
 * Returns native sockets if the addon loads, and otherwise Node's sockets. The fallback keeps an
 * edge serving if, for example, the cache that held the addon was deleted.
 *
 * The engines of a thread share one instance, because V8 compiles code for the addon functions that it has
 * seen, and each instance has its own.
 */
export function openSockets(addonPath: string | undefined, log: Logger): Sockets {
  if (addonPath === undefined) return NODE_SOCKETS;
  try {
    return socketsByPath.getOrInsertComputed(addonPath, () => new NativeSockets(addonPath));
  } catch (error) {
    const text =
      "cannot load the sockets addon, so Node's sockets are used, which need more CPU:" +
      ` ${errorText(error)}`;
    log.warn?.("sockets-addon-unusable", text, { file: addonPath });
    return NODE_SOCKETS;
  }
}

const socketsByPath = new Map<string, Sockets>();
