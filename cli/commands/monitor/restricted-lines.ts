/** Formats the state of restricted hosts for `patina status`, on such a host and on a member. */
import { firstItems } from "#model/conditions/conditions.ts";
import type { HostSessions } from "#proxy/control/monitoring/dashboard/api-schemas.ts";
import { formatListing } from "../../terminal/listing.ts";
import { downHostsMax, hiddenHostsText, upHostsMax } from "./gone-hosts.ts";
import type { Status } from "./status-reply.ts";

export function uplinkText(uplink: Status["uplink"]): string[] {
  if (uplink === undefined) return [];
  const { member, address, pending, rejected, sessions } = uplink;
  const state = member === null ? "not connected" : `connected to ${member} at ${address}`;
  const line = `uplink   ${state}; machines: ${pending} pending, ${rejected} rejected`;
  if (sessions === undefined) return [line];
  const { open, edges } = sessions;
  const known =
    edges.length === 0 ? "no member has listed the edges" : `known edges: ${firstItems(edges)}`;
  return [line, `sessions ${open} open; ${known}`];
}

export function restrictedText({
  restrictedHosts: hosts = [],
  outboundHosts = [],
}: Status): string[] {
  if (hosts.length === 0) return [];
  const sessionsByHost = new Map(outboundHosts.map(({ host, sessions }) => [host, sessions]));
  const rankOf = ({ name }: { name: string }): number =>
    sessionsByHost.get(name)?.some(({ state }) => state === "missing") === true ? 0 : 1;
  const up = hosts.filter(({ state }) => state === "up");
  const down = hosts.filter(({ state }) => state !== "up");
  const healthy = up.toSorted((one, other) => rankOf(one) - rankOf(other)).slice(upHostsMax());
  const hidden = new Set([...down.slice(downHostsMax()), ...healthy]);
  const rows = hosts
    .filter((host) => !hidden.has(host))
    .map(({ name, state, member }) => [
      `  ${name}`,
      state,
      `via ${member}${sessionsText(sessionsByHost.get(name))}`,
    ]);
  return [
    `restricted hosts  ${hosts.length}, ${up.length} up`,
    ...formatListing(rows),
    ...hiddenHostsText(healthy.length, "up"),
    ...hiddenHostsText(hidden.size - healthy.length),
  ];
}

/** Lists the edges without a session first, because a long list is truncated. */
function sessionsText(sessions: HostSessions["sessions"] | undefined): string {
  if (sessions === undefined) return "";
  const {
    connected = [],
    missing = [],
    unknown = [],
  } = Object.groupBy(sessions, ({ state }) => state);
  const items = [...missing, ...unknown, ...connected].map(
    ({ edge, state, rtt_ms: rttMs }) => `${edge} ${rttMs === null ? state : `${rttMs} ms`}`,
  );
  return `; ${connected.length} of ${sessions.length} sessions: ${firstItems(items)}`;
}
