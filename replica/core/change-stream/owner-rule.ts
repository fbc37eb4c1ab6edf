/**
 * The owner rule, which determines how a row appears to routing based on which actor (replica)
 * wrote each of its columns (docs/internals/decisions/0040-owner-rule.md). All its inputs are
 * replicated, so the result does not depend on the order in which changes arrived.
 */
import { ACCESS_PREFIX } from "#model/rows/access-versions.ts";
import { FOREIGN_VALUE } from "#model/rows/foreign-value.ts";
import type { ActorId, RowChange } from "../../types.ts";
import { isProtected, protect } from "#model/settings/protected-settings.ts";
import { APPROVAL_PREFIX } from "#model/rows/approvals.ts";
import { grantKeyOf, restrictedHostOf } from "#model/rows/grants.ts";
import { idToGuard, isRuleRow } from "#model/rows/route-guards.ts";
import { isSuspension } from "#model/rows/suspensions.ts";

export type Row = NonNullable<RowChange["row"]>;
export type Verdict = Pick<RowChange, "row" | "refusal">;

interface Authorship {
  /** Node ID of the row's owner, or an empty string if the row has none. */
  readonly owner: string;
  readonly ownerActors: ReadonlySet<ActorId>;
  /**
   * The replica (actor) that last wrote each of the `GUARDED_COLUMNS`. A column that still has its
   * default value has no entry.
   */
  readonly writerByColumn: ReadonlyMap<string, ActorId>;
}

/** The columns that determine who owns a row or where requests are routed, by table. */
export const GUARDED_COLUMNS: ReadonlyMap<string, readonly string[]> = new Map([
  ["nodes", ["actor_id", "region", "kind", "latitude", "longitude"]],
  ["apps", ["node_id", "default_service", "settings"]],
  ["hostnames", ["node_id", "app_id", "service"]],
  ["machines", ["node_id", "app_id", "region", "state"]],
  ["services", ["node_id", "address", "protocol", "soft_limit", "hard_limit"]],
  ["checks", ["node_id", "status"]],
]);

/** Tables whose rows belong to the owner of their machine, regardless of their own `node_id`. */
export const MACHINE_PARTS: readonly string[] = ["services", "checks"];

/**
 * ID prefix of registration rows. A `nodes` row with the ID `actor/ACTOR/NODE` registers an actor
 * (replica identity) as belonging to that host.
 */
export const REGISTRATION_PREFIX = "actor/";
/** Offset of `NODE` in a registration ID, after the prefix, a UUID and a slash. */
export const REGISTRATION_NODE_OFFSET = REGISTRATION_PREFIX.length + 37;

interface Registration {
  readonly actorId: ActorId;
  readonly nodeId: string;
}

export function registrationToId({ actorId, nodeId }: Registration): string {
  return `${REGISTRATION_PREFIX}${actorId}/${nodeId}`;
}

/** Parses a registration ID. Returns null for an ordinary host ID. */
export function idToRegistration(id: string): Registration | null {
  if (!id.startsWith(REGISTRATION_PREFIX)) return null;
  const actorId = id.slice(REGISTRATION_PREFIX.length, REGISTRATION_NODE_OFFSET - 1).toLowerCase();
  return { actorId, nodeId: id.slice(REGISTRATION_NODE_OFFSET) };
}

/**
 * Whether changes to a row, including its deletion, are passed to routing. The routing table treats
 * keys as strings and hostnames as lower case, so other keys are excluded. Otherwise one host's
 * `SHOP.test` could replace another host's `shop.test`.
 */
export function isRoutedKey({ table, key }: Pick<RowChange, "table" | "key">): boolean {
  if (!key.every((part) => typeof part === "string")) return false;
  const [id = ""] = key;
  if (table === "nodes") return idToRegistration(id) === null;
  return table !== "hostnames" || id === id.toLowerCase();
}

/**
 * Whether any member may write a row, which is true for grants, suspensions, versions and records of access
 * rules, approvals, and the machines of restricted hosts. The routing table checks those machines against their grants instead.
 */
export function hasNoSingleWriter({
  table,
  key,
  row,
}: Pick<RowChange, "table" | "key" | "row">): boolean {
  const id = String(key[0]);
  if (table === "apps" && (id.startsWith(ACCESS_PREFIX) || isSuspension(idToGuard(id))))
    return true;
  if (table === "apps")
    return grantKeyOf(id) !== null || id.startsWith(APPROVAL_PREFIX) || isRuleRow(idToGuard(id));
  const host = table === "machines" || MACHINE_PARTS.includes(table) ? restrictedHostOf(id) : null;
  return host !== null && row?.["node_id"] === host;
}

export function applyOwnerRule(table: string, row: Row, authorship: Authorship): Verdict {
  const { owner, ownerActors, writerByColumn } = authorship;
  const foreign = [...writerByColumn].filter(([, writer]) => !ownerActors.has(writer));
  if (foreign[0] === undefined) return { row };
  const [column, writer] = foreign[0];
  const refusal =
    owner === ""
      ? "the row has no owner: node_id is empty"
      : `${column} was written by actor ${writer}, which is not registered to the row's owner` +
        ` ${owner}`;
  return { row: disabled(table, row, foreign.length === writerByColumn.size), refusal };
}

/**
 * Returns a row that a non-owner wrote, in disabled form. A service or check that another host
 * added has no effect. One that another host modified is kept but fails, because removing it would
 * send requests to the machine's next service or to an unhealthy machine.
 */
function disabled(table: string, row: Row, isAdded: boolean): Row | null {
  switch (table) {
    case "machines":
      return { ...row, state: FOREIGN_VALUE };
    case "services":
      return { ...row, address: FOREIGN_VALUE, ...(isAdded && { protocol: FOREIGN_VALUE }) };
    case "checks":
      return isAdded ? null : { ...row, status: FOREIGN_VALUE };
    case "apps":
      // A guard from a host whose routes are ignored must not close the app.
      if (idToGuard(String(row["id"])) !== null) return null;
      // Without its row, the app would be open to everyone, and the other host may have removed its rules.
      // No edge can apply this rule.
      return !isAdded || isProtected(row["settings"])
        ? { ...row, default_service: null, settings: JSON.stringify(protect({}, ["owner_rule"])) }
        : null;
    default:
      return null;
  }
}
