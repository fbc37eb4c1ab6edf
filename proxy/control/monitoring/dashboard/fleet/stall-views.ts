/**
 * Describes stall reports and quarantine entries for the dashboard. It omits the saved values of rows,
 * which can contain an app's secrets.
 */
import { isObject } from "#model/settings/setting-values.ts";
import type { QuarantineEntry, Stall } from "../api-schemas.ts";
import type { Hold, OriginHold } from "#routing/quarantine/quarantine.ts";
import type { QuarantineListing } from "#proxy/table-builder/edge-query.ts";
import { listStalls, readStall } from "#watchdog/stall-files.ts";
import type { StallReport } from "#watchdog/types.ts";

/** Reads all stall reports. A damaged one is skipped here, and the quarantine logs and renames it. */
export function readStalls(stateFolder: string): Stall[] {
  return listStalls(stateFolder).flatMap((id) => {
    const report = readStall(stateFolder, id);
    return report.ok ? [stallView(report.value)] : [];
  });
}

export function quarantineEntries(
  { holds, origins, changesets }: QuarantineListing,
  nameOf: (actorId: string) => string,
): QuarantineEntry[] {
  const common = (
    { id, heldMs, expiresMs }: Omit<Hold, "previous"> | OriginHold,
    actorId: string,
  ) => {
    return { id, writer: nameOf(actorId), since: heldMs, expires_at: expiresMs };
  };
  return [
    ...holds.map((hold): QuarantineEntry => {
      const { actorId, table, key, app } = hold.change;
      const what = `${table} ${key}`;
      return {
        ...common(hold, actorId),
        kind: "change",
        what,
        app: app || null,
        stall: hold.stallId,
      };
    }),
    ...origins.map((origin): QuarantineEntry => {
      const what = `all changes from ${nameOf(origin.actorId)}`;
      return { ...common(origin, origin.actorId), kind: "origin", what, app: null, stall: null };
    }),
    ...changesets.map((held): QuarantineEntry => {
      const what = `transaction ${held.version}${held.table === "" ? "" : ` on ${held.table}`}`;
      return {
        ...common(held, held.actorId),
        kind: "changeset",
        what,
        app: null,
        stall: held.stallId,
      };
    }),
  ];
}

function stallView({
  id,
  kind,
  time,
  loop,
  silentMs,
  error,
  breadcrumb,
  stack,
}: StallReport): Stall {
  return {
    id,
    kind,
    time: Date.parse(time),
    thread: loop,
    silent_ms: silentMs,
    error: error ?? (stack.kind === "native" ? stack.reason : null),
    work: workText(breadcrumb),
    stack: stack.kind === "javascript" ? stack.frames : [],
  };
}

function workText(breadcrumb: unknown): string | null {
  if (!isObject(breadcrumb)) return null;
  const { what, table, key, rows, version, actor, line } = breadcrumb as Record<
    string,
    string | number
  >;
  if (what === "row") return `applying the row ${key} of ${table}`;
  if (what === "batch") return `applying a batch of ${rows} rows`;
  if (what === "changeset") return `merging transaction ${version} from ${actor}`;
  return what === "request" ? `handling ${line}` : null;
}
