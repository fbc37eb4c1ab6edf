/** Formats the lines of `patina status` about the hosts that have been down for a long time. */
import { visibleText } from "#base/text/visible-text.ts";
import { formatListing } from "../../terminal/listing.ts";

export interface GoneHost {
  readonly name: string;
  readonly kind: string;
  readonly downMs: number;
  /** Time after which the host expires, or null if it never does. */
  readonly expiryMs: number | null;
}

export function goneHostsText(hosts: readonly GoneHost[] = []): string[] {
  if (hosts.length === 0) return [];
  const rows = hosts
    .slice(0, downHostsMax())
    .map(({ name, kind, downMs, expiryMs }) => [
      `  ${visibleText(name)}`,
      kind,
      `down for ${roughly(downMs)}`,
      expiryMs === null
        ? "never expires; see patina hosts remove"
        : `expires after ${roughly(expiryMs)}`,
    ]);
  return [
    `gone hosts  ${hosts.length}`,
    ...formatListing(rows),
    ...hiddenHostsText(hosts.length - rows.length),
  ];
}

/** Returns how many hosts that are down a list shows. A pipe receives all of them, so that grep works. */
export function downHostsMax(): number {
  return process.stdout.isTTY ? 10 : Infinity;
}

/** Returns how many hosts that are up a list shows. */
export function upHostsMax(): number {
  return process.stdout.isTTY ? 50 : Infinity;
}

export function hiddenHostsText(count: number, state: "down" | "up" = "down"): string[] {
  return count === 0
    ? []
    : [`  and ${count} more that are ${state}, which patina status --json lists`];
}

function roughly(ms: number): string {
  const [unit, unitMs] = UNITS.find(([, size]) => ms >= 2 * size) ?? ["s", 1_000];
  return `${Math.floor(ms / unitMs)} ${unit}`;
}

const UNITS = [
  ["days", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
] as const;
