/**
 * Decides whether a change of an app's settings tightens its protection, and whether it weakens it. A change can
 * do both, as a new password does. Every part of Patina that compares access rules uses this module.
 *
 * A change weakens the protection if a request that the edge has refused may now reach a machine, and tightens it
 * if the reverse change would weaken it. Maintenance, pauses and rate limits manage load, and are not compared.
 */
import { hash } from "node:crypto";
import { NetworkSet } from "#base/net/network-set.ts";
import { ACCESS_SETTINGS } from "#model/settings/access-settings.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { listsApp } from "#routing/rules/app-consent.ts";
import { findOpenings } from "#routing/rules/opened-rules.ts";
import { FALLBACK } from "#routing/rules/rule-reach.ts";
import type { Rule } from "#routing/rules/rule-settings.ts";
import { ProtectedPaths } from "./auth/protected-paths.ts";
import { isPublic } from "./auth/public-paths.ts";
import { Requirements } from "./client-certificates/certificate-rules.ts";
import { APP_SETTINGS } from "./settings.ts";

/** A `settings` column, or settings as a user has written them. An app without settings has null or undefined. */
export type AppVersion = string | AppSettings | null | undefined;

export interface ProtectionContext {
  /** The value of `proxy.app_defaults`. */
  readonly defaults?: AppSettings | undefined;
  /** The app's ID, so that a rule which names it is not taken for one that leads to another app. */
  readonly appId?: string | undefined;
  /**
   * The result of `protectionDigestsOf` for the copy that was edited into the later version. With it, `weakened`
   * omits what this edit has done, and lists only what the copy has missed.
   */
  readonly edited?: readonly string[] | undefined;
}

/** The names of the settings that cause each effect. */
export interface ProtectionChange {
  readonly tightened: readonly string[];
  readonly weakened: readonly string[];
}

export function compareProtection(
  before: AppVersion,
  after: AppVersion,
  { defaults = {}, appId, edited }: ProtectionContext = {},
): ProtectionChange {
  const [stored, nextStored] = [decode(before), decode(after)];
  if (JSON.stringify(stored) === JSON.stringify(nextStored)) return { tightened: [], weakened: [] };
  const [old, next] = [read(stored, defaults), read(nextStored, defaults)];
  let tightened: readonly string[] | undefined;
  let weakened: readonly string[] | undefined;
  // Most callers need one direction, and comparing long lists of networks takes the table thread's time.
  return {
    get tightened() {
      return (tightened ??= findWeakened(next, old, appId));
    },
    get weakened() {
      return (weakened ??= findWeakened(old, next, appId, edited));
    },
  };
}

/** Returns whether `settings` protect an app at least as well as `rules`, in which null means unset. Other settings are ignored. */
export function coversRules(settings: AppSettings, rules: AppSettings, appId: string): boolean {
  const selected = Object.fromEntries(
    Object.keys(rules).map((name) => [name, settings[name] ?? undefined]),
  );
  const wanted = Object.fromEntries(Object.entries(rules).filter(([, value]) => value !== null));
  return compareProtection(selected, wanted, { appId }).tightened.length === 0;
}

/** Returns digests of the parts of an app's rules. They identify a copy without storing its password hashes. */
export function protectionDigestsOf(version: AppVersion, defaults: AppSettings = {}): string[] {
  const { settings } = read(decode(version), defaults);
  return ACCESS_SETTINGS.filter((name) => name in settings).flatMap((name) => {
    const items = name === "routes" ? (settings.routes ?? []).map(gistOf) : [settings[name]].flat();
    return [null, settings[name], ...items].map((part) => digestOf(name, part));
  });
}

type Settings = ReturnType<typeof APP_SETTINGS.readColumn>["settings"];
type Name = (typeof ACCESS_SETTINGS)[number];

interface Protection {
  readonly settings: Settings;
  /** The rules that the edge cannot apply, for which it denies every request. */
  readonly brokenRules: readonly string[];
}

/** One way in which a version admits more. It has `lost` a restriction, or `gained` an exception to one. */
type Gap = { readonly name: Name } & ({ readonly lost: unknown } | { readonly gained: unknown });

/** Returns the unvalidated settings that matter here, so that a change of any other costs no validation. */
function decode(version: AppVersion): { stored: AppSettings; rules: readonly string[] } {
  const column = typeof version === "string" ? version : JSON.stringify(version ?? {});
  const { stored, rules } = APP_SETTINGS.decodeColumn(column);
  const isCompared = (typed: string): boolean =>
    ACCESS_SETTINGS.includes(APP_SETTINGS.nameOf(typed) as Name);
  return {
    stored: Object.fromEntries(Object.entries(stored ?? {}).filter(([typed]) => isCompared(typed))),
    // An unknown name is a rule of a later version.
    rules: rules.filter((name) => isCompared(name) || APP_SETTINGS.nameOf(name) === null),
  };
}

function read({ stored, rules }: ReturnType<typeof decode>, defaults: AppSettings): Protection {
  const { settings } = APP_SETTINGS.read(stored);
  return {
    settings: APP_SETTINGS.merge(settings, defaults),
    brokenRules: rules.filter((name) => !(name in settings)),
  };
}

function findWeakened(
  before: Protection,
  after: Protection,
  appId: string | undefined,
  edited?: readonly string[],
): readonly string[] {
  if (after.brokenRules.length > 0) return [];
  if (before.brokenRules.length > 0 && edited === undefined) return before.brokenRules;
  const had = new Set(edited);
  const isEdit = (gap: Gap): boolean =>
    "lost" in gap
      ? had.has(digestOf(gap.name, gap.lost))
      : !had.has(digestOf(gap.name, gap.gained));
  const names = new Set<string>(
    before.brokenRules.filter((name) => !had.has(digestOf(name, null))),
  );
  for (const findGaps of [networkGaps, authGaps, certificateGaps, consentGaps, routeGaps])
    for (const gap of findGaps(before.settings, after.settings, appId)) {
      if (edited === undefined || !isEdit(gap)) names.add(gap.name);
    }
  return [...names];
}

function* networkGaps(before: Settings, after: Settings): Generator<Gap> {
  const wasAllowed = new NetworkSet(before.ip_allow ?? EVERY_NETWORK);
  for (const network of (after.ip_allow ?? EVERY_NETWORK).filter((one) => !wasAllowed.covers(one)))
    yield after.ip_allow ? { name: "ip_allow", gained: network } : { name: "ip_allow", lost: null };
  const denied = new NetworkSet(after.ip_deny ?? []);
  for (const lost of before.ip_deny ?? [])
    if (!denied.covers(lost)) yield { name: "ip_deny", lost };
}

function* authGaps(before: Settings, after: Settings): Generator<Gap> {
  for (const name of AUTH_RULES) if (before[name] && !after[name]) yield { name, lost: null };
  const users = new Set(before.basic_auth ?? after.basic_auth);
  for (const gained of after.basic_auth ?? [])
    if (!users.has(gained)) yield { name: "basic_auth", gained };
  const [check, nextCheck] = [before, after].map(({ forward_auth: one }) =>
    one ? JSON.stringify({ ...one, timeout_ms: undefined, sign_in_url: undefined }) : null,
  );
  if (check && nextCheck && check !== nextCheck)
    yield { name: "forward_auth", gained: after.forward_auth };
  // If neither version has authentication, its exceptions are meant for a default that only the edges know.
  const hasAuth = (settings: Settings): boolean => AUTH_RULES.some((name) => name in settings);
  if (hasAuth(before) !== hasAuth(after)) return;
  const paths = after.auth_paths && new ProtectedPaths(after.auth_paths);
  for (const lost of before.auth_paths ?? ["/"])
    if (paths?.covers(lost) === false)
      yield before.auth_paths ? { name: "auth_paths", lost } : { name: "auth_paths", gained: null };
  for (const gained of after.auth_public_paths ?? [])
    if (!isPublic(before.auth_public_paths, gained)) yield { name: "auth_public_paths", gained };
  const skipped = new NetworkSet(before.auth_skip_networks ?? []);
  for (const gained of after.auth_skip_networks ?? [])
    if (!skipped.covers(gained)) yield { name: "auth_skip_networks", gained };
}

function* certificateGaps(before: Settings, after: Settings): Generator<Gap> {
  const name = "client_certificates";
  const rules = before[name];
  const nextRules = after[name];
  if (rules === undefined) return;
  if (nextRules === undefined) yield { name, lost: null };
  else if (new Requirements(nextRules).admitsMoreThan(new Requirements(rules)))
    yield { name, lost: rules };
}

/** Compares the lists of the other apps that may send requests to this one. */
function* consentGaps(before: Settings, after: Settings): Generator<Gap> {
  for (const name of ["route_from", "replay_from", "auth_from"] as const) {
    const listed = new Set(before[name]);
    const patterns = [...listed].filter((one) => one.endsWith("*")).slice(0, PATTERNS_MAX);
    for (const gained of after[name] ?? [])
      if (!listed.has(gained) && !listsApp(patterns, gained)) yield { name, gained };
  }
  // Without `auth_from`, `route_from` also permits checks, but limits their senders to the check's service.
  if (!after.route_from?.length || !before.auth_from === !after.auth_from) return;
  yield after.auth_from ? { name: "auth_from", gained: null } : { name: "auth_from", lost: null };
}

function* routeGaps(before: Settings, after: Settings, appId?: string): Generator<Gap> {
  const seen = new Set<unknown>();
  for (const { rule, exception, isIndirect } of findOpenings(before, after, appId)) {
    const cause = isIndirect ? before.routes : (exception ?? rule);
    if (seen.has(cause)) continue;
    seen.add(cause);
    if (cause === FALLBACK) yield { name: "split", lost: before.split };
    else if (isIndirect) yield { name: "routes", lost: before.routes };
    else if (exception === null) yield { name: "routes", lost: gistOf(rule) };
    else yield { name: "routes", gained: gistOf(exception) };
  }
}

/** Returns the parts of a rule that decide about access. Stored digests depend on this form. */
function gistOf(rule: Rule): unknown {
  const { hostnames, listeners, match, respond, redirect, to = [] } = rule;
  if (to.some((one) => (one.app ?? one.respond) !== undefined)) return rule;
  return [(respond ?? redirect) !== undefined, hostnames, listeners, match];
}

function digestOf(name: string, part: unknown): string {
  return hash("sha256", JSON.stringify([name, part]), "base64url").slice(0, 12);
}

const AUTH_RULES = ["basic_auth", "forward_auth"] as const;
const EVERY_NETWORK = ["0.0.0.0/0", "::/0"];
/** Keeps the comparison of two lists of apps linear. */
const PATTERNS_MAX = 16;
