/**
 * Decides, without I/O, what a host does about a site that its files declare. The host that owns the site's app
 * publishes the app and all hostnames, so one host's definition is in use as a whole.
 */
import type { HostRecord } from "./site-states.ts";

export interface SiteFacts {
  /** The name of this host. */
  readonly host: string;
  /** The digest of this host's definition. */
  readonly digest: string;
  /** Whether that definition differs from the one that this host last saw. */
  readonly isChanged: boolean;
  /** Whether concurrent edits have closed the app. A change to the published definition then has an effect too. */
  readonly isClosed?: boolean;
  readonly owner: string | null;
  readonly records: readonly HostRecord[];
}

/** The definition that a record names as published, and the earlier ones. */
export type History = Pick<HostRecord, "published" | "former">;

export type SiteRole =
  /** This host publishes its definition. */
  | { readonly kind: "publish" }
  /** This host owns the app, but its definition is outdated, so it keeps the published one. */
  | { readonly kind: "keep" }
  /** This host takes the app over from `from`, and publishes its changed definition. */
  | { readonly kind: "replace"; readonly from: HostRecord }
  /** The owner no longer declares the site. This host takes it over after `turn` others have failed to. */
  | { readonly kind: "inherit"; readonly from: HostRecord; readonly turn: number }
  /** Another host publishes the site. This host publishes only its machines. */
  | { readonly kind: "follow"; readonly from: HostRecord }
  /** The app is not a site on the host that owns it, so the rules for ordinary objects apply. */
  | { readonly kind: "foreign" };

export function roleOf(facts: SiteFacts): SiteRole {
  const { host, digest, isChanged, isClosed = false, owner, records } = facts;
  if (owner === null) {
    // If the app was deleted by hand, the host with the latest definition restores it.
    const later = records.find(
      (one) =>
        one.host !== host &&
        isDeclaring(one) &&
        one.published !== null &&
        one.former.includes(digest),
    );
    return later === undefined || isChanged ? { kind: "publish" } : { kind: "follow", from: later };
  }
  const from = records.find((record) => record.host === owner);
  if (owner === host) {
    // `published` is null after the operator has taken the app over by hand.
    const mayBeOutdated = !isChanged && from !== undefined && from.published !== null;
    return { kind: mayBeOutdated && from.former.includes(digest) ? "keep" : "publish" };
  }
  if (from === undefined) return { kind: "foreign" };
  if (isChanged && (isClosed || digest !== from.published)) return { kind: "replace", from };
  if (isDeclaring(from)) return { kind: "follow", from };
  // Hosts that have the published definition go first.
  const rank = (name: string, declared: string | null): string =>
    `${declared === from.published ? 0 : 1}${name}`;
  const earlier = records.filter(
    (one) =>
      one.host !== host && isDeclaring(one) && rank(one.host, one.declared) < rank(host, digest),
  );
  // A new host's row in `nodes` can arrive after its record, so its absence counts only after a delay.
  return { kind: "inherit", from, turn: earlier.length + (from.declared === null ? 0 : 1) };
}

export function isDeclaring({ declared, isMember }: HostRecord): boolean {
  return declared !== null && isMember;
}

/** Returns the definitions that are outdated once `published` is in use, the latest first. */
export function formerOf(published: string | null, records: readonly History[]): string[] {
  const all = [
    ...records.flatMap((record) => record.published ?? []),
    ...records.flatMap((record) => record.former),
  ];
  return [...new Set(all)].filter((digest) => digest !== published).slice(0, FORMER_MAX);
}

/** Returns the history in the record of a host that does not own the site. */
export function unpublished(own: HostRecord | undefined): History {
  return { published: null, former: formerOf(null, own ? [own] : []) };
}

/** Limits a record to about a kilobyte. */
const FORMER_MAX = 50;
