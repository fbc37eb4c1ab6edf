/**
 * Sets and removes request and response headers. Request rules run on every edge, which is harmless because
 * they replace what an earlier edge has set. Response rules run at the edge that reaches the machine, or that
 * responds on the app's behalf.
 */
import type { AppSettings } from "#base/settings/settings-schema.ts";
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
import {
  CONTINUE,
  defineFilter,
  type ReplyView,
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
    return {
      onRequest(request) {
        if (ofRequest !== null) applyChanges(request, ofRequest);
        return CONTINUE;
      },
      onResponse(request, response) {
        if (ofResponse === null || response.upstream.isGateway) return CONTINUE;
        applyChanges(response, ofResponse);
        if (allowsCdn) overrideDefault(response, thread.ownSettingsOf(request.app));
        return CONTINUE;
      },
      onReply(_request, reply) {
        // A header such as `Cache-Control: max-age=86400` would make clients cache an error.
        if (ofResponse !== null && reply.isAppResponse) addMissing(reply, ofResponse);
      },
    };
  },
});

/**
 * Withdraws the platform's default `CDN-Cache-Control` from a response that may belong to one user. The
 * default applies to all apps alike, and shared caches would obey it instead of the app's own headers.
 */
function overrideDefault(response: ResponseView, settings: AppSettings): void {
  const own = settings["response_headers"] as HeaderMap | undefined;
  if (own?.[CDN_CONTROL] !== undefined) return;
  const sent = (name: string): string => response.headerValues(name).join();
  const [control, targeted] = [sent("cache-control"), sent(CDN_CONTROL)];
  const isRestricted =
    sent("set-cookie") !== "" ||
    [control, targeted, own?.["cache-control"] ?? ""].some(restrictsSharing);
  if (isRestricted && targeted !== "") {
    response.removeHeader(CDN_CONTROL);
    response.addHeader(CDN_CONTROL, targeted);
  } else if (isRestricted) markPrivate(response);
  // A CDN updates its stored headers from a 304, and this one does not show what the app has specified.
  else if (response.status === 304 && control + targeted === "") response.removeHeader(CDN_CONTROL);
}

/** The reply's own headers win, because a routing rule is more specific than a rule for the entire app. */
function addMissing(reply: ReplyView, { added }: HeaderChanges): void {
  const isPrivate = isPrivateControl(reply.editedValues("cache-control").join());
  for (const [name, value] of added) {
    if (isPrivate && name === CDN_CONTROL) continue;
    // The edge's bodies are never encoded, even if the app's machines encode all of theirs.
    if (name !== "content-encoding" && reply.editedValues(name).length === 0)
      reply.addHeader(name, value);
  }
}

const CDN_CONTROL = "cdn-cache-control";
