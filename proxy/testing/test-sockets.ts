/**
 * The socket implementation that an edge would use on this host. `PATINA_SOCKETS_ADDON=off` selects
 * Node's sockets.
 */
import { socketsAddonPath } from "#scripts/setup/paths.js";
import { NativeSockets } from "../sockets/native-sockets.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import type { Sockets } from "../sockets/types.ts";

const addonPath = socketsAddonPath();

export const TEST_SOCKETS: Sockets =
  addonPath === undefined ? NODE_SOCKETS : new NativeSockets(addonPath);
