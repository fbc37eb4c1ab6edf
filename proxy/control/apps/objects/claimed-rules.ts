/** Records an app's access rules in its claim, and checks a source's next write against that record. */
import { BLOCKING_ROUTES, guardedRulesOf } from "#model/rows/route-guards.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { StoredObject } from "#replica/store/write/objects.ts";
import type { Claim } from "#replica/store/write/origins.ts";
import {
  type AppVersion,
  compareProtection,
  protectionDigestsOf,
} from "../../../filters/protection-changes.ts";
import { hasDigest } from "./claim-digests.ts";

/** Returns the fields of a claim that describe the access rules in an app's settings. */
export function describeRules(
  appId: string,
  settings: AppVersion,
  defaults: AppSettings,
): Pick<Claim, "accessEntries" | "rules"> {
  const rules = [...guardedRulesOf(settings)];
  if (
    rules.includes("routes") &&
    compareProtection(null, settings, { defaults, appId }).tightened.includes("routes")
  )
    rules.push(BLOCKING_ROUTES);
  return { accessEntries: protectionDigestsOf(settings, defaults), rules };
}

/**
 * Throws if a change to a site would weaken a rule that has arrived since the change was accepted. From then
 * until its write, the app's claim has `DIGEST_PENDING` and the entries that the change may weaken.
 */
export function assertNoLateRule(
  stored: StoredObject<"apps">,
  next: AppVersion,
  claim: Claim | null | undefined,
  host: { readonly nodeId: string; readonly appDefaults: AppSettings },
): void {
  if (claim?.source !== "files" || hasDigest(claim) || !claim.accessEntries) return;
  const { weakened } = compareProtection(stored.settings, next, {
    defaults: host.appDefaults,
    appId: stored.id,
    edited: claim.accessEntries,
  });
  if (weakened.length > 0 && stored.nodeId === host.nodeId) throw staleFileError(weakened);
}

/** Returns the error for a file that lacks these access rules of its published app. */
export function staleFileError(names: readonly string[]): Error {
  return new Error(
    `this file lacks the published ${names.join(" and ")}; copy that into the file, or apply the file` +
      " without it with patina apply",
  );
}
