/** Formats the lines of `patina status` that list this replica, the members and the former writers. */
import { formatListing } from "../../terminal/listing.ts";
import { downHostsMax, hiddenHostsText, upHostsMax } from "./gone-hosts.ts";

export interface Replicas {
  readonly actor: string;
  readonly members: readonly {
    readonly actor: string;
    readonly address: string;
    readonly state: string;
    readonly rttMs: number | null;
    readonly ring: number | null;
  }[];
  readonly heads: Readonly<Record<string, number>>;
}

/** Every replaced host leaves a replica that is down and has no name. Many of those share one line. */
export function replicaLines(
  { actor, members, heads }: Replicas,
  nameById: ReadonlyMap<string, string>,
  downMax = downHostsMax(),
  upMax = upHostsMax(),
): string[] {
  const stateById = new Map(members.map((member) => [member.actor, member.state]));
  const others = Object.keys(heads).filter((id) => id !== actor && !stateById.has(id));
  const down = [...stateById.keys(), ...others].filter(
    (id) => (stateById.get(id) ?? "down") === "down",
  );
  const nameless = down.filter((id) => !nameById.has(id));
  const former = nameless.length > FORMER_SHOWN_MAX ? nameless : [];
  const surplus = down.filter((id) => nameById.has(id)).slice(downMax);
  const healthy = members.filter(({ state }) => state === "alive").slice(upMax);
  const hidden = new Set([...former, ...surplus, ...healthy.map((member) => member.actor)]);
  const columnsOf = (id: string): string[] => [
    `head ${heads[id] ?? 0}`,
    id,
    nameById.get(id) ?? "",
  ];
  const rows = members
    .filter((member) => !hidden.has(member.actor))
    .map(({ actor: id, address, state, rttMs, ring }) => [
      `  ${address}`,
      state,
      rttMs === null ? "-" : `${rttMs.toFixed(1)} ms`,
      ring === null ? "-" : `ring ${ring}`,
      ...columnsOf(id),
    ]);
  const unlisted = (place: string, id: string): string[] => [
    `  ${place}`,
    "",
    "",
    "",
    ...columnsOf(id),
  ];
  const past = others.filter((id) => !hidden.has(id)).map((id) => unlisted("not a member", id));
  const lines = formatListing([unlisted("here", actor), ...rows, ...past]);
  lines.push(...hiddenHostsText(healthy.length, "up"), ...hiddenHostsText(surplus.length));
  if (former.length === 0) return lines;
  return [...lines, `  and ${former.length} former replicas, which patina status --json lists`];
}

const FORMER_SHOWN_MAX = 3;
