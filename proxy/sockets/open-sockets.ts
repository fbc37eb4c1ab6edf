/** Chooses how a thread gets its sockets. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { NativeSockets } from "./native-sockets.ts";
import { NODE_SOCKETS } from "./node-sockets.ts";
import type { Sockets } from "./types.ts";

/** By the addon, if there is one. Its file may have gone with a cache: an edge still serves. */
export function openSockets(addonPath: string | undefined, log: Logger): Sockets {
  if (addonPath === undefined) return NODE_SOCKETS;
  try {
    return new NativeSockets(addonPath);
  } catch (error) {
    const text = `Node's own sockets are used, which take more CPU: ${errorText(error)}`;
    log.warn?.("sockets-addon-unusable", text, { file: addonPath });
    return NODE_SOCKETS;
  }
}
