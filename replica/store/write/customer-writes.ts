/** Checks the writes that a customer's app token makes, inside their transaction. */
import type Database from "better-sqlite3";
import type { PatinaError } from "#base/errors.ts";
import { storeError } from "../errors.ts";
import { reservedName } from "../schema/own-tables.ts";
import type { Route } from "./guard-rows.ts";
import { routesToOtherApp } from "./hostname-owners.ts";
import type { CustomerCondition, DryRun, WriteConditions } from "./write-conditions.ts";

type Prepare = (sql: string) => Database.Statement;

export function customerError(condition: CustomerCondition, text: string): PatinaError {
  return storeError("STORE_OBJECT", text, { details: { condition } });
}

/** Throws `STORE_OBJECT` unless a customer may add this hostname or machine to an app. */
export function assertCustomerMayCreate(
  prepare: Prepare,
  { kind, id, appId }: Route,
  { countMax, hasDefaultPrefix = false }: NonNullable<WriteConditions["ofCustomer"]>,
  dryRun?: DryRun,
): void {
  if (kind === "hostnames" && routesToOtherApp(prepare, id, appId))
    throw customerError("hostname", `${id} routes to another app`);
  const taken = kind === "machines" && hasDefaultPrefix ? longerPrefix(prepare, id, appId) : null;
  if (taken !== null)
    throw customerError(
      "prefix",
      `IDs that start with ${taken} belong to another app; choose another ID`,
    );
  const count = prepare(`SELECT count(*) FROM ${reservedName(kind)} WHERE app_id = ?`);
  const earlier = dryRun?.earlier[kind] ?? 0;
  if (countMax !== null && Number(count.pluck().get(appId)) + earlier >= countMax)
    throw customerError(
      "count",
      `the app ${appId} has reached the token's quota of ${countMax} ${kind}; remove one first`,
    );
}

/** Returns another app's default prefix that a machine ID has, such as `shop-eu-` for the app `shop`. */
function longerPrefix(prepare: Prepare, id: string, appId: string): string | null {
  for (let at = id.indexOf("-", appId.length + 1); at >= 0; at = id.indexOf("-", at + 1)) {
    const app = id.slice(0, at);
    if (prepare(APP_EXISTS).get(app, app, app) !== undefined) return `${app}-`;
  }
  return null;
}

const APP_EXISTS = `SELECT 1 FROM patina_apps WHERE id = ?
  UNION ALL SELECT 1 FROM patina_machines WHERE app_id = ?
  UNION ALL SELECT 1 FROM patina_hostnames WHERE app_id = ? LIMIT 1`;
