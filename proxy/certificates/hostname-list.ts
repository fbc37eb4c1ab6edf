/** Builds the query for one page of the hostnames that have a certificate or a state. */
import type { Statement } from "#replica/types.ts";
import { IS_PRESENT, MOVED_CODES } from "./records.ts";

export interface HostnamePage {
  readonly after: string;
  readonly limit: number;
  readonly app?: string | undefined;
  /** A state as the API reports it. */
  readonly state?: string | undefined;
  /** The value of `acme.default_tls`. Without it, the page omits pending hostnames. */
  readonly defaultTls?: "auto" | "off";
}

/** Returns a query for the names. It can include pending names that ACME does not manage after all. */
export function namesQuery({ after, limit, app, state, defaultTls }: HostnamePage): Statement {
  const published = "SELECT hostname AS id FROM patina_hostnames WHERE";
  const sources =
    app === undefined
      ? [STORED, ...(defaultTls === "auto" ? [`${published} hostname > ?`] : [])]
      : [`${published} +hostname > ? AND app_id = ?`];
  const isPending =
    defaultTls === undefined
      ? "FALSE"
      : `${recordOf("status")} IS NULL AND EXISTS (SELECT 1 FROM patina_hostnames WHERE hostname = page.id)
    AND coalesce(instr(${recordOf("tls")}, '"mode":"auto"'), ${defaultTls === "auto" ? NEEDS_OWN : 0})`;
  const filter =
    state === undefined
      ? `${recordOf("uploaded", "acme", "status")} IS NOT NULL OR ${isPending}`
      : `iif(${isPending}, 'pending', ${STATE}) = ?`;
  // Each source has its own limit and no `DISTINCT`, so that SQLite reads it in index order and stops early.
  const pages = sources.map(
    (source) =>
      `SELECT id FROM (SELECT DISTINCT id FROM (${source}) AS page WHERE ${filter} ORDER BY id LIMIT ?)`,
  );
  const params = [after, app ?? [], state ?? [], BigInt(limit)].flat();
  return {
    sql: `${pages.join(" UNION ")} ORDER BY id LIMIT ?`,
    params: [...sources.flatMap(() => params), BigInt(limit)],
  };
}

function recordOf(...kinds: readonly string[]): string {
  return `(SELECT record FROM patina_certificates
    WHERE name = page.id AND kind IN ('${kinds.join("', '")}') AND ${IS_PRESENT})`;
}

const STORED = "SELECT name AS id FROM patina_certificates WHERE name > ?";
const NEEDS_OWN = `(${recordOf("uploaded")} IS NULL AND NOT EXISTS (SELECT 1 FROM patina_hostnames
  WHERE hostname = '*' || substr(page.id, instr(page.id, '.')) AND hostname <> page.id))`;
const HAS_MOVED = MOVED_CODES.map((code) => `instr(status, '"code":"${code}"')`).join(" OR ");
const STATE = `(SELECT iif((${HAS_MOVED}) AND ${recordOf("acme")} IS NOT NULL, 'moved', status ->> '$.state')
  FROM (SELECT ${recordOf("status")} AS status) WHERE json_valid(status))`;
