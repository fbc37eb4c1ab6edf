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
    const addsCdnHeader = typeof settings.response_headers?.["cdn-cache-control"] === "string";
    return {
      onRequest(request) {
        if (ofRequest !== null) applyChanges(request, ofRequest);
        return CONTINUE;
      },
      onResponse(request, response) {
        if (ofResponse === null || response.upstream.isGateway) return CONTINUE;
        applyChanges(response, ofResponse);
        if (addsCdnHeader) overrideDefault(response, thread.ownSettingsOf(request.app));
        return CONTINUE;
      },
      onReply(_request, reply) {
        // A header such as `Cache-Control: max-age=86400` would make clients cache an error.
        if (ofResponse !== null && reply.isAppResponse) addMissing(reply, ofResponse);
      },
    };
  },
});

/** The platform's default `CDN-Cache-Control` must not let a CDN store a machine's private response. */
function overrideDefault(response: ResponseView, own: AppSettings): void {
  if ((own["response_headers"] as HeaderMap | undefined)?.["cdn-cache-control"] !== undefined)
    return;
  const sent = (name: string): string => response.headerValues(name).join();
  if (isPrivateControl(sent("cdn-cache-control") || sent("cache-control"))) markPrivate(response);
}

/** The reply's own headers win, because a routing rule is more specific than a rule for the entire app. */
function addMissing(reply: ReplyView, { added }: HeaderChanges): void {
  for (const [name, value] of added) {
    // The edge's bodies are never encoded, even if the app's machines encode all of theirs.
    if (name !== "content-encoding" && reply.editedValues(name).length === 0)
      reply.addHeader(name, value);
  }
}
