/**
 * Sets and removes request and response headers. Request rules run on every edge, which is harmless because
 * they replace what an earlier edge has set. Response rules run at the edge that reaches the machine, or that
 * responds on the app's behalf.
 */
import { headers } from "#base/settings/setting-values.ts";
import {
  applyChanges,
  changesOf,
  type HeaderChanges,
  type HeaderMap,
  isPrivateControl,
  keepPrivate,
  responseChanges,
  restrictsSharing,
} from "../../../routing/rules/header-changes.ts";
import { RULE_EFFECTS } from "../../../routing/rules/rule-effects.ts";
import {
  CONTINUE,
  defineFilter,
  type ReplyView,
  type RequestView,
  type ResponseView,
} from "../../exchange/filter.ts";
import { markPrivate } from "../../http/cdn-cache-control.ts";

export const headerRules = defineFilter({
  name: "header rules",
  settings: {
    request_headers: headers,
    response_headers: { ...headers, overDefault: keepPrivate },
  },
  onInvalid: "ignore",
  compile(settings, thread) {
    const ofRequest = changesOf(settings.request_headers);
    const ofResponse = responseChanges(settings.response_headers);
    if (ofRequest === null && ofResponse === null) return null;
    const cdnControl = settings.response_headers?.[CDN_CONTROL];
    const allowsCdn = typeof cdnControl === "string" && !isPrivateControl(cdnControl);
    const ownHeadersOf = ({ app }: RequestView): HeaderMap =>
      (thread.ownSettingsOf(app)["response_headers"] as HeaderMap | undefined) ?? {};
    return {
      onRequest(request) {
        if (ofRequest !== null) applyChanges(request, ofRequest);
        return CONTINUE;
      },
      onResponse(request, response) {
        if (ofResponse === null || response.upstream.isGateway) return CONTINUE;
        applyChanges(response, ofResponse);
        if (allowsCdn) overrideDefault(request, response, ownHeadersOf(request));
        return CONTINUE;
      },
      onReply(request, reply) {
        // A header such as `Cache-Control: max-age=86400` would make clients cache an error.
        if (ofResponse === null || !reply.isAppResponse) return;
        const isPrivate = allowsCdn && isPrivateReply(reply, ownHeadersOf(request));
        addMissing(reply, ofResponse, isPrivate);
      },
    };
  },
});

/**
 * Withdraws the platform's default `CDN-Cache-Control` from a response that may belong to one user. The
 * default applies to all apps alike, and shared caches would obey it instead of the app's own headers.
 */
function overrideDefault(request: RequestView, response: ResponseView, own: HeaderMap): void {
  if (own[CDN_CONTROL] !== undefined) return;
  const sent = (name: string): string => response.headerValues(name).join();
  const [control, targeted] = [sent("cache-control"), sent(CDN_CONTROL)];
  const isRestricted =
    sent("set-cookie") !== "" ||
    request.get(RULE_EFFECTS)?.forbidsCaching === true ||
    [control, targeted, own["cache-control"] ?? ""].some(restrictsSharing);
  if (isRestricted && targeted !== "") {
    response.removeHeader(CDN_CONTROL);
    response.addHeader(CDN_CONTROL, targeted);
  } else if (isRestricted) {
    markPrivate(response);
  } else if (response.status === 304 && control + targeted === "") {
    // A CDN updates its stored headers from a 304, and this one does not show whether the page is private.
    response.removeHeader(CDN_CONTROL);
  }
}

/** Returns whether a rule's reply must not get the `CDN-Cache-Control` of its app or of the platform. */
function isPrivateReply(reply: ReplyView, own: HeaderMap): boolean {
  const control = reply.editedValues("cache-control").join();
  if (own[CDN_CONTROL] !== undefined) return isPrivateControl(control);
  return restrictsSharing(control || (own["cache-control"] ?? ""));
}

/** The reply's own headers win, because a routing rule is more specific than a rule for the entire app. */
function addMissing(reply: ReplyView, { added }: HeaderChanges, isPrivate: boolean): void {
  for (const [name, value] of added) {
    if (isPrivate && name === CDN_CONTROL) continue;
    // The edge's bodies are never encoded, even if the app's machines encode all of theirs.
    if (name !== "content-encoding" && reply.editedValues(name).length === 0)
      reply.addHeader(name, value);
  }
}

const CDN_CONTROL = "cdn-cache-control";
