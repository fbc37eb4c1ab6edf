/**
 * Records the cache restrictions in the `response_headers` of each app that a request reaches at the first
 * edge. They still apply if a rule, a split or a replay sends the request to another app.
 */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { CONTINUE, defineFilter } from "../../exchange/filter.ts";
import { addAppParty, restrictionIn } from "../../http/response-parties.ts";

export const senderRestrictions = defineFilter({
  name: "cache restrictions",
  // `response_headers` belongs to the header rules. Naming it here would reorder the stored settings.
  settings: {},
  onInvalid: "ignore",
  compile(settings: AppSettings, thread) {
    if (restrictionIn(settings) === null) return null;
    return {
      onRequest(request) {
        if (request.peer.isEdge === true || request.isSubrequest) return CONTINUE;
        // The platform's defaults apply to the other app anyway, unless it overrides them.
        const own = restrictionIn(thread.ownSettingsOf(request.app));
        if (own !== null) addAppParty(request, own);
        return CONTINUE;
      },
    };
  },
});
