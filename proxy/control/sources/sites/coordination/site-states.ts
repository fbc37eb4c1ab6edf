/** Reads who owns and who declares each site, with a few queries for any number of sites. */
import { hash } from "node:crypto";
import {
  decodeSiteRecord,
  parseSiteRecordId,
  SITE_PREFIX,
  type SiteRecord,
} from "#model/rows/site-records.ts";
import { EMPTY_SETTINGS } from "#model/settings/settings-schema.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import { appDigestOf } from "../../document-digest.ts";
import type { PassScope } from "../../passes/pass-scope.ts";
import { groupSiteHostnames, type Wanted } from "../../source-update.ts";
import type { SiteWaits } from "./site-waits.ts";

/** A site as this host's files define it. */
export interface SiteDefinition {
  readonly app: Wanted;
  readonly hostnames: readonly Wanted[];
  /**
   * Omits the machines, so that a change to one host's backends does not apply that host's settings. It includes
   * the hostnames that are ignored because another file defines them too. Which file is used depends on the stored
   * rows, and a change of those must not look like an edit.
   */
  readonly digest: string;
  /**
   * The digest of the same file on a host without the default `limit_profile`, such as one of 0.8. Like that
   * version, it omits the ignored hostnames.
   */
  readonly digestWithoutDefaults: string;
}

export interface HostRecord extends SiteRecord {
  readonly host: string;
  /** False if the host has expired or has been removed. */
  readonly isMember: boolean;
  readonly updatedAtMs: number;
}

export interface SiteState {
  /** The host that owns the site's app, or null if the app does not exist. */
  owner: string | null;
  readonly records: HostRecord[];
}

export interface SitesReview {
  readonly scope: PassScope;
  /** The keys of the objects that the reconciler must neither write nor remove. */
  readonly skipped: Set<string>;
  /** The sites whose definition on this host was published, and has been replaced since. */
  readonly outdated: Set<string>;
  readonly problems: string[];
  /** A problem that a successful deploy reports, by the ID of the site's app. */
  readonly warnings: Map<string, string>;
  readonly waits: SiteWaits;
}

/** Returns the sites among a source's objects, by the ID of their app. */
export function definitionsIn(
  wanted: Iterable<Wanted>,
  ignoredHostnames: readonly Wanted[],
): Map<string, SiteDefinition> {
  const ofSites = [...wanted].filter(({ site }) => site !== undefined);
  const hostnamesByApp = groupSiteHostnames(ofSites);
  const ignoredByApp = groupSiteHostnames(ignoredHostnames);
  const definitions = new Map<string, SiteDefinition>();
  for (const app of ofSites.filter(({ kind }) => kind === "apps")) {
    const hostnames = hostnamesByApp.get(app.document.id) ?? [];
    const ignored = ignoredByApp.get(app.document.id) ?? [];
    const ofApp = appDigestOf(app);
    const digest = combineDigests(ofApp, [...hostnames, ...ignored]);
    const digestWithoutDefaults = combineDigests(app.digestWithoutDefaults ?? ofApp, hostnames);
    definitions.set(app.document.id, { app, hostnames, digest, digestWithoutDefaults });
  }
  return definitions;
}

function combineDigests(ofApp: string, hostnames: readonly Wanted[]): string {
  return digestOf([ofApp, ...new Set(hostnames.map(({ digest }) => digest))].toSorted().join());
}

/**
 * Returns whether a digest stands for the same file as a definition. An upgrade that only adds the default
 * profile must not look like an edit, which would publish an outdated copy.
 */
export function isSameFile(definition: SiteDefinition, digest: string | null | undefined): boolean {
  return digest === definition.digest || digest === definition.digestWithoutDefaults;
}

/** Replaces each digest that stands for the same file as `definition` with that definition's digest. */
export function withDigestsOf(definition: SiteDefinition, state: SiteState): SiteState {
  const translate = <Digest extends string | null>(digest: Digest) =>
    isSameFile(definition, digest) ? definition.digest : digest;
  const records = state.records.map((record) => {
    const published = translate(record.published);
    const former = record.former.map(translate).filter((digest) => digest !== published);
    return { ...record, declared: translate(record.declared), published, former };
  });
  return { owner: state.owner, records };
}

/** Returns the keys of a site's app and hostnames. */
export function keysOf({ app, hostnames }: SiteDefinition): string[] {
  return [app, ...hostnames].map(({ kind, document }) => objectKey(kind, document.id));
}

export function settingsDigestOf({ settings }: Pick<AppDocument, "id" | "settings">): string {
  return digestOf(settings === EMPTY_SETTINGS ? "" : (settings ?? ""));
}

/** Returns an entry for each of the apps. */
export async function readSiteStates(
  store: Pick<StoreClient, "select">,
  appIds: readonly string[],
): Promise<Map<string, SiteState>> {
  const states = new Map<string, SiteState>(appIds.map((id) => [id, { owner: null, records: [] }]));
  for (let at = 0; at < appIds.length; at += PAGE_APPS) {
    const page = JSON.stringify(appIds.slice(at, at + PAGE_APPS));
    for (const [id, column, updatedAt, isMember] of await store.select(ROWS, [page, page])) {
      const key = parseSiteRecordId(String(id));
      const state = states.get(key?.appId ?? String(id));
      if (state === undefined) continue;
      const record = key && decodeSiteRecord(column);
      if (key === null) state.owner = String(column);
      else if (record !== null)
        state.records.push({
          ...record,
          host: key.host,
          isMember: Number(isMember) === 1,
          updatedAtMs: Number(updatedAt),
        });
    }
  }
  return states;
}

/** Returns the sites in which members other than `self` declare each of these hostnames. It reads all records. */
export async function findDeclaringSites(
  store: Pick<StoreClient, "select">,
  hostnames: ReadonlySet<string>,
  self: string,
): Promise<Map<string, { appId: string; host: string }[]>> {
  const found = new Map<string, { appId: string; host: string }[]>();
  for (let after = hostnames.size > 0 ? SITE_PREFIX : null; after !== null;) {
    const rows = await store.select(RECORDS, [after]);
    for (const [id, column, isMember] of rows) {
      const key = parseSiteRecordId(String(id));
      const record = key?.host !== self && Number(isMember) === 1 ? decodeSiteRecord(column) : null;
      if (key === null || record === null || record.declared === null) continue;
      for (const one of record.hostnames)
        if (hostnames.has(one)) found.getOrInsert(one, []).push(key);
    }
    after = rows.length < PAGE_RECORDS ? null : String(rows.at(-1)?.[0]);
  }
  return found;
}

function digestOf(text: string): string {
  return hash("sha256", text, "base64url").slice(0, DIGEST_LENGTH);
}

const ROWS = `
  SELECT id, node_id, 0, 0 FROM patina_apps WHERE id IN (SELECT value FROM json_each(?))
  UNION ALL
  SELECT r.id, r.name, r.updated_at, EXISTS (SELECT 1 FROM patina_nodes n WHERE n.id = r.node_id)
  FROM json_each(?) a CROSS JOIN patina_apps r
    ON r.id > '${SITE_PREFIX}' || a.value || '/' AND r.id < '${SITE_PREFIX}' || a.value || '0'`;
/** The store thread reads the rows of this many sites in a few milliseconds. */
const PAGE_APPS = 100;
const PAGE_RECORDS = 500;
const RECORDS = `SELECT r.id, r.name, EXISTS (SELECT 1 FROM patina_nodes n WHERE n.id = r.node_id)
  FROM patina_apps r WHERE r.id > ? AND r.id < '${SITE_PREFIX}~' ORDER BY r.id LIMIT ${PAGE_RECORDS}`;
/** 96 bits in base64. */
const DIGEST_LENGTH = 16;
