/**
 * Sets and removes request and response headers. Request rules run on every edge, which is harmless because
 * they replace what an earlier edge has set. Response rules run at the edge that reaches the machine, or that
 * responds on the app's behalf. They cannot lift a machine's cache restrictions, and every edge adds its own.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { headerMap } from "#model/settings/setting-syntax.ts";
import { headers } from "#model/settings/setting-values.ts";
import { applyChanges, changesOf, type HeaderChanges } from "#routing/rules/header-changes.ts";
import {
  CONTINUE,
  defineFilter,
  type ReplyView,
  type RequestView,
  type ResponseView,
} from "../../exchange/filter.ts";
import { restrictionIn } from "../../http/response-parties.ts";
import {
  affectsSharing,
  changeAnyResponse,
  CONTROLS,
  enforceRestrictions,
  type Restriction,
  restrictionOf,
} from "../../http/cache-restrictions.ts";

export const headerRules = defineFilter({
  name: "header rules",
  settings: {
    request_headers: defineSetting(headers, {
      writers: ["token", "namespace"],
      label: "persistent",
      syntax: headerMap,
    }),
    response_headers: defineSetting(headers, {
      writers: ["token", "namespace"],
      label: "persistent",
      syntax: headerMap,
    }),
    success_response_headers: defineSetting(headers, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: headerMap,
    }),
  },
  onInvalid: "ignore",
  compile(settings, thread) {
    const ofRequest = changesOf(settings.request_headers);
    const ofResponse = changesOf(settings.response_headers);
    const ofSuccess = changesOf({}, settings.success_response_headers);
    if (ofRequest === null && ofResponse === null && ofSuccess === null) return null;
    const isAboutSharing = ofResponse?.removed.some(affectsSharing) === true;
    const merged = restrictionIn(settings);
    // The app is also a party by itself, so that the platform's lifetime cannot override its `private`.
    const partiesOf = (request: RequestView): Restriction[] =>
      merged === null ? [] : [merged, restrictionIn(thread.ownSettingsOf(request.app)) ?? merged];
    const changeResponse = (
      request: RequestView,
      response: ResponseView,
      changes: HeaderChanges,
    ): void => {
      if (response.upstream.isGateway) {
        if (merged === null || response.headerValues("patina-error").length > 0) return;
        const received = restrictionOf((name) => response.editedValues(name));
        enforceRestrictions(response, [...partiesOf(request), received]);
      } else if (isAboutSharing) {
        const ofMachine = changeAnyResponse(response, () => applyChanges(response, changes));
        enforceRestrictions(response, [ofMachine, ...partiesOf(request)]);
      } else applyChanges(response, changes);
    };
    return {
      onRequest(request) {
        if (ofRequest !== null) applyChanges(request, ofRequest);
        return CONTINUE;
      },
      onResponse(request, response) {
        if (ofResponse !== null) changeResponse(request, response, ofResponse);
        if (ofSuccess !== null && response.status < 400 && !response.upstream.isGateway) {
          const ofMachine = changeAnyResponse(response, () => applyChanges(response, ofSuccess));
          enforceRestrictions(response, [ofMachine, ...partiesOf(request)]);
        }
        return CONTINUE;
      },
      onReply(request, reply) {
        // A header such as `Cache-Control: max-age=86400` would make clients cache an error.
        if (ofResponse === null || !reply.isAppResponse) return;
        if (!isAboutSharing) return addMissing(reply, ofResponse);
        const own = restrictionOf((name) => reply.editedValues(name), "");
        const hasControl = CONTROLS.some((name) => reply.editedValues(name).length > 0);
        addMissing(reply, ofResponse);
        enforceRestrictions(reply, hasControl ? [own] : [own, ...partiesOf(request)]);
      },
    };
  },
});

/** The reply's own headers win, because a routing rule is more specific than a rule for the entire app. */
function addMissing(reply: ReplyView, { added }: HeaderChanges): void {
  for (const [name, value] of added) {
    // The edge's bodies are never encoded, even if the app's machines encode all of theirs.
    if (name !== "content-encoding" && reply.editedValues(name).length === 0)
      reply.addHeader(name, value);
  }
}
