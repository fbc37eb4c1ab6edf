/** Sends requests to the hubs of this edge, from any thread or process. */
import { connect, type Socket } from "node:net";
import { hubPathsOf } from "./hub-socket.ts";
import {
  type HostLease,
  type HostSessionReport,
  type HubReply,
  type HubRequest,
  readMessage,
  writeMessage,
} from "./messages.ts";

export type { HostSessionReport };

/** Returns a connection on which the host expects a relay session, or null if the host is not connected. */
export async function connectToHost(
  stateFolder: string,
  host: string,
): Promise<{ socket: Socket; rttMs: number } | null> {
  for (const path of hubPathsOf(stateFolder)) {
    const socket = connect(path);
    const { rttMs } = await exchange(socket, { kind: "open", host });
    if (rttMs !== undefined && !socket.destroyed) return { socket, rttMs };
    socket.destroy();
  }
  return null;
}

/** Pings a host, and returns its session's round-trip time, or null if the host does not respond. */
export async function probeHost(stateFolder: string, host: string): Promise<number | null> {
  const replies = await requestAll(stateFolder, { kind: "probe", host });
  return replies.find(({ rttMs }) => rttMs !== undefined)?.rttMs ?? null;
}

/** Returns whether any session of a host has recently carried data to this edge. */
export async function isHostSending(stateFolder: string, host: string): Promise<boolean> {
  const replies = await requestAll(stateFolder, { kind: "activity", host });
  return replies.some(({ isSending }) => isSending === true);
}

/** Returns one entry for each connected and responsive host. `leases` replaces the hubs' list of leases. */
export async function listHostSessions(
  stateFolder: string,
  leases?: readonly HostLease[],
): Promise<HostSessionReport[]> {
  const replies = await requestAll(stateFolder, { kind: "list", leases });
  const reports = replies.flatMap(({ hosts = [] }) => hosts);
  return [...new Map(reports.map((one) => [one.host, one])).values()];
}

function requestAll(stateFolder: string, request: HubRequest): Promise<HubReply[]> {
  const sockets = hubPathsOf(stateFolder).map((path) => connect(path));
  return Promise.all(sockets.map((one) => exchange(one, request).finally(() => one.destroy())));
}

/** A path without a hub is normal, and yields an empty reply. */
async function exchange(socket: Socket, request: HubRequest): Promise<HubReply> {
  socket.once("connect", () => writeMessage(socket, request));
  return (await readMessage<HubReply>(socket)) ?? {};
}
