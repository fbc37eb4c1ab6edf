/**
 * Applies a rule's header changes at the first edge.
 *
 * Unlike an app's own header rules, these reach other apps. They therefore have no more power than the
 * client: they cannot change an identity that the edge has established, and the next app's authentication,
 * limits and blocking rules check the changed request.
 */
import {
  CHANGED_REQUEST,
  changeRequest,
  type HeaderChanges,
} from "../../../routing/rules/rule-effects.ts";
import { headerKeyOf, replaceRuleRequest } from "../../../routing/rules/rule-request.ts";
import type { OutgoingHead, RequestView } from "../../exchange/filter.ts";

interface RequestChangeOptions {
  /** The request is leaving the rule's app. */
  readonly isForeign: boolean;
  /** The value of `proxy.client_address_header`, or "". */
  readonly addressHeader: string;
}

export function changeRequestHeaders(
  request: RequestView,
  wanted: HeaderChanges,
  { isForeign, addressHeader }: RequestChangeOptions,
): void {
  // Basic auth removes the client's credentials, which does not make the machine trust that header.
  const reserved = request.editedNames().filter((name) => name !== "authorization");
  if (addressHeader !== "") reserved.push(addressHeader);
  const changes =
    reserved.length === 0 ? wanted : without(wanted, new Set(reserved.map(headerKeyOf)));
  for (const name of changes.removed) request.removeHeader(name);
  for (const [name, value] of changes.added) request.pinHeader(name, value);
  const changed = changeRequest(request, changes);
  request.set(CHANGED_REQUEST, changed);
  if (isForeign) replaceRuleRequest(request, changed);
}

/** The changes skip errors, because a header such as `Cache-Control` would make clients cache them. */
export function changeResponseHeaders(
  request: RequestView,
  { removed, added }: HeaderChanges,
): void {
  request.pinResponseEdit((response) => {
    if (!isFromApp(response)) return;
    for (const name of removed) response.removeHeader(name);
    for (const [name, value] of added) response.addHeader(name, value);
  });
}

function isFromApp(response: OutgoingHead): boolean {
  if ("isAppResponse" in response) return response.isAppResponse === true;
  // A gateway's errors arrive like the responses of machines.
  return response.editedValues("patina-error").length === 0;
}

function without({ removed, added }: HeaderChanges, keys: ReadonlySet<string>): HeaderChanges {
  return {
    removed: removed.filter((name) => !keys.has(headerKeyOf(name))),
    added: added.filter(([name]) => !keys.has(headerKeyOf(name))),
  };
}
