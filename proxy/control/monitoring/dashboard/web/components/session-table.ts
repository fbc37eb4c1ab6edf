/** The table of outbound-only hosts and their sessions to the edges. Hosts that lack a session are first. */
import { h, type ComponentChild } from "preact";
import type { HostSessions } from "../../api-schemas.ts";
import { formatDuration } from "../data/format.ts";
import { badge, card } from "./elements.ts";
import { table, type Column } from "./table.ts";

export function sessionTable(hosts: readonly HostSessions[]): ComponentChild {
  const sorted = hosts.toSorted((a, b) => connectedOf(a) - connectedOf(b));
  return card(
    { title: "Outbound-only hosts", aside: "In this cluster" },
    table(COLUMNS, sorted.slice(0, HOSTS_MAX), ({ host }) => host),
    hosts.length > HOSTS_MAX && h("footer", null, `Showing ${HOSTS_MAX} of ${hosts.length}.`),
  );
}

function connectedOf({ sessions }: HostSessions): number {
  return sessions.filter(({ state }) => state === "connected").length;
}

function countBadge(host: HostSessions): ComponentChild {
  const count = connectedOf(host);
  const tone = count === 0 ? "critical" : count < host.sessions.length ? "warning" : "good";
  return badge(tone, `${count} of ${host.sessions.length}`);
}

function edgesText({ sessions }: HostSessions): string {
  return sessions
    .toSorted((a, b) => Number(a.state === "connected") - Number(b.state === "connected"))
    .map(
      ({ edge, state, rtt_ms: rttMs }) =>
        `${edge} ${rttMs === null ? state : formatDuration(rttMs)}`,
    )
    .join(" · ");
}

const HOSTS_MAX = 200;
const COLUMNS: readonly Column<HostSessions>[] = [
  { title: "Host", cell: ({ host }) => h("b", null, host) },
  { title: "Sessions", cell: countBadge },
  { title: "Round trip to each edge", cell: edgesText },
];
