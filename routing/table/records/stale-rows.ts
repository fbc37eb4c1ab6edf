/** Finds the rows that a change stream has not resent since its reset. */
import { REGION_APPS } from "../../regions/global-rows.ts";
import type { StreamNumber } from "../../types.ts";
import { APP, CHECK, HOSTNAME, MACHINE, NODE, SERVICE, TAG } from "../memory/layout.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import type { RowKey, Rows } from "./rows.ts";

/**
 * Yields the stale keys of each record, most of which have none. Hostnames and machines precede the rows of `apps`,
 * whose access rules, grants and displacements restrict them.
 *
 * The routing table may change between records. A key can then appear twice or no longer be stale, but none is
 * missed: a stale row can only move to the shadowed rows, which are last.
 */
export function* scanStaleRows(
  { words }: TableMemory,
  rows: Rows,
  stream: StreamNumber,
): Generator<readonly RowKey[]> {
  const { hostnames, apps, regions, nodes, machines, covered } = rows;
  const stale = rows.streams.staleTag(stream);
  const isStale = (link: number): boolean =>
    link !== 0 && ((words[link] as number) & TAG) === stale;
  for (const one of hostnames.scan())
    yield isStale(one + HOSTNAME.link)
      ? [{ table: "hostnames", key: [hostnames.text(one)] }]
      : NONE;
  for (const machine of machines.scan()) yield keysOfMachine(rows, machine, isStale);
  // There are few enough hosts for one step.
  yield [...nodes.all()]
    .filter((node) => words[node + NODE.kind] !== 0 && isStale(node + NODE.link))
    .map((node) => ({ table: "nodes", key: [nodes.id(node)] }));
  const regionsOf = regions.taggedWith(stale);
  for (const app of apps.scan()) {
    const keys: RowKey[] = [];
    for (const region of regionsOf(words[app + APP.regions] as number))
      keys.push({ table: REGION_APPS, key: [apps.id(app), region] });
    if (isStale(apps.linkOf(app))) keys.push({ table: "apps", key: [apps.id(app)] });
    yield keys;
  }
  if (stream === 0) return;
  for (const one of covered.scan()) yield covered.tagOf(one) === stale ? [covered.row(one)] : NONE;
}

function keysOfMachine(
  { machines, services, checks }: Rows,
  machine: number,
  isStale: (link: number) => boolean,
): RowKey[] {
  const keys: RowKey[] = [];
  const add = (table: string, ...rest: string[]) =>
    keys.push({ table, key: [machines.id(machine), ...rest] });
  for (let one = services.first(machine); one !== 0; one = services.next(one))
    if (isStale(one + SERVICE.link)) add("services", services.row(one, "").name);
  for (let one = checks.first(machine); one !== 0; one = checks.next(one)) {
    if (!isStale(one + CHECK.link)) continue;
    const { service, name } = checks.row(one, "");
    add("checks", service, name);
  }
  if (isStale(machine + MACHINE.link)) add("machines");
  return keys;
}

const NONE: readonly RowKey[] = [];
