/** Decides whether an edit of an access rule may keep out a client that the approved rule admits. */
import type { Rule } from "../../../../routing/rules/rule-settings.ts";
import { SITE_PATH_SERVICE } from "../../../../routing/pick/service-choice.ts";
import { digestOfValue } from "../../hosts/uplink/app-comparison.ts";

/** `approved` has the values that the cluster is known to have. In doubt, the result is true. */
export function addsProtection(
  path: string,
  wanted: unknown,
  approved: ReadonlyMap<string, unknown>,
): boolean {
  const before = approved.get(path);
  if (path === "routes")
    return addsBlock((wanted ?? []) as Rule[], [before ?? []].flat() as Rule[]);
  if (!approved.has(path)) return true;
  switch (path) {
    case "ip_allow":
    case "basic_auth":
      return !isSubset(before, wanted);
    case "auth_public_paths":
    case "auth_skip_networks":
      return !isSubset(before ?? [], wanted ?? []);
    case "ip_deny":
      return !isSubset(wanted, before);
    case "auth_paths":
      return before !== undefined && !isSubset(wanted, before);
    default:
      return digestOfValue(before) !== digestOfValue(wanted);
  }
}

/** Removing or moving a rule can also extend a block, because the rule may have been an exception to it. */
function addsBlock(wanted: readonly Rule[], before: readonly Rule[]): boolean {
  const blocks = wanted.filter(mayBlock);
  if (blocks.length === 0) return false;
  if (!isSubset(blocks, before)) return true;
  const isPath = ({ to }: Rule) => to?.[0]?.service?.startsWith(SITE_PATH_SERVICE) === true;
  const exceptions = before.filter((rule) => !mayBlock(rule) && !isPath(rule));
  if (!isSubset(exceptions, wanted)) return true;
  // Among equally specific rules, such as those with `path_regex`, the first one wins.
  const order = before.filter((rule) => !isPath(rule)).map(digestOfValue);
  const newOrder = wanted.map(digestOfValue);
  const kept = new Set(order).intersection(new Set(newOrder));
  const isKept = (digest: string) => kept.has(digest);
  return order.filter(isKept).join() !== newOrder.filter(isKept).join();
}

/** A rule that leads to another app subjects its requests to that app's access rules. */
function mayBlock({ match, respond, redirect, to = [] }: Rule): boolean {
  const isWholeSite = match === undefined && redirect?.path === undefined;
  if (respond !== undefined || (redirect !== undefined && !isWholeSite)) return true;
  return to.some((one) => one.respond !== undefined || one.app !== undefined);
}

function isSubset(part: unknown, all: unknown): boolean {
  if (!Array.isArray(part) || !Array.isArray(all)) return false;
  return new Set(part.map(digestOfValue)).isSubsetOf(new Set(all.map(digestOfValue)));
}
