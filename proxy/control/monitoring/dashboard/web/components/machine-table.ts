/** Lists machines, each with the reason why it does or does not get traffic. */
import { h, type ComponentChildren } from "preact";
import type { AppMachine, AppMachines } from "#proxy/table-builder/views/view-schemas.ts";
import type { AppDetail } from "../../api-schemas.ts";
import { capitalize, formatDuration, formatPercent } from "../data/format.ts";
import { badge, emptyState, muted, withDetail, type Tone } from "./elements.ts";
import { table, type Column } from "./table.ts";

export function machineTable(
  { machines, regions }: Pick<AppMachines, "machines" | "regions">,
  demand: AppDetail["needs_machines"] = "always",
): ComponentChildren {
  const remote = regions.map(
    ({ region, rtt_ms: rttMs, share }) =>
      `${region} (${formatDuration(rttMs)}${share ? `, ${formatPercent(share)} of requests` : ""})`,
  );
  const [title, hint] =
    WITHOUT_MACHINES[remote.length > 0 && demand !== "never" ? "remote" : demand];
  return [
    machines.length > 0
      ? table(COLUMNS, machines, ({ id, address }) => `${id} ${address}`)
      : emptyState("apps", title, hint),
    remote.length > 0 && h("footer", null, `Other regions with this app: ${remote.join(", ")}`),
  ];
}

const NONE_HERE = "No machines in this cluster";
const WITHOUT_MACHINES = {
  remote: [NONE_HERE, "Requests are forwarded to another region."],
  always: [NONE_HERE, "Requests cannot be served until a host publishes a machine."],
  sometimes: [NONE_HERE, "The rules handle some requests. The others need a machine."],
  never: ["No machines needed", "The rules handle every request."],
} as const;
const TRAFFIC: Readonly<Record<AppMachine["traffic"], readonly [Tone, string]>> = {
  active: ["good", "Active"],
  standby: ["info", "Standby"],
  none: ["warning", "No traffic"],
};

const COLUMNS: readonly Column<AppMachine>[] = [
  { title: "Machine", cell: ({ id, address }) => withDetail(h("b", null, id), address) },
  { title: "Traffic", kind: "fit", cell: ({ traffic }) => badge(...TRAFFIC[traffic]) },
  { title: "State", cell: ({ state, version }) => withDetail(state, version) },
  { title: "Reason", kind: "wide", cell: ({ reason }) => capitalize(reason) },
  { title: "Region", cell: ({ region, node }) => withDetail(region || muted("Not set"), node) },
  {
    title: "Share",
    kind: "number",
    cell: ({ share }) => typeof share === "number" && formatPercent(share),
  },
  { title: "Round trip", kind: "number", cell: ({ rtt_ms: rttMs }) => formatDuration(rttMs) },
  {
    title: "In flight",
    kind: "number",
    cell: ({ in_flight: count, hard_limit: limit }) => [count, limit > 0 && muted(` of ${limit}`)],
  },
];
