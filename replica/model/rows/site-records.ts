/**
 * Defines the rows in which each host records the sites that its files declare. They tell the app of a site
 * from an app that the API has published, and show whether a site is still needed when one copy is deleted.
 *
 * A record is a row of `apps` with the ID `settings/@site/APP/HOST`, which only that host writes. Its JSON is in
 * the column `name`, because edges of every version parse `settings`.
 */
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";
import { parseObject } from "../settings/setting-values.ts";

/** A definition is a site's app and hostnames, without its machines. Records contain only its digest. */
export interface SiteRecord {
  /** The definition in the host's files. Null if the host only keeps the site until another takes it over. */
  readonly declared: string | null;
  /** The digest of the declared app's settings. */
  readonly settings: string | null;
  /** The definition that is in use, if the host owns the app. */
  readonly published: string | null;
  /** The definitions that have been replaced, the latest first. */
  readonly former: readonly string[];
  /** The hostnames that the host declares or still owns. The owner of the app may take them over. */
  readonly hostnames: readonly string[];
}

export const SITE_PREFIX = `${LONG_ROW_PREFIX}@site/`;

export function siteRecordId(appId: string, host: string): string {
  return `${SITE_PREFIX}${appId}/${host}`;
}

/** Reverses `siteRecordId`. Returns null for the ID of any other row of `apps`. */
export function parseSiteRecordId(rowId: string): { appId: string; host: string } | null {
  if (!rowId.startsWith(SITE_PREFIX)) return null;
  const [appId = "", host = ""] = rowId.slice(SITE_PREFIX.length).split("/");
  return { appId, host };
}

export function encodeSiteRecord(record: SiteRecord): string {
  const { declared, settings, published, former, hostnames } = record;
  return JSON.stringify({ declared, settings, published, former, hostnames });
}

/** Returns null if the row has not arrived completely, or is not a record. */
export function decodeSiteRecord(column: unknown): SiteRecord | null {
  const fields = typeof column === "string" ? parseObject(column) : null;
  if (!fields) return null;
  return {
    declared: stringOf(fields["declared"]),
    settings: stringOf(fields["settings"]),
    published: stringOf(fields["published"]),
    former: stringsOf(fields["former"]),
    hostnames: stringsOf(fields["hostnames"]),
  };
}

function stringOf(value: unknown): string | null {
  return typeof value === "string" ? value : null;
}

function stringsOf(value: unknown): string[] {
  return Array.isArray(value) ? value.filter((one) => typeof one === "string") : [];
}
