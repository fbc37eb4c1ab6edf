/**
 * Responds to CORS preflights, and sets the CORS headers of all other responses.
 *
 * The first app with a policy that a request reaches decides, even if a rule or a replay then sends the
 * request to another app, because that policy has also handled the preflight. The filter runs on every
 * edge. The first edge replaces the headers of the second, which may see an edited `Origin`.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { corsHeaders, corsOrigin } from "#model/settings/setting-syntax.ts";
import { allowing, plainName } from "#model/settings/foreign-syntax.ts";
import { CONTINUE, defineFilter, type Filter, type RequestSlot } from "../../exchange/filter.ts";
import { declareErrors } from "../../http/proxy-error.ts";
import { CorsPolicy, preflightOf } from "./cors-policy.ts";
import { corsSetting } from "./cors-setting.ts";

const ERRORS = declareErrors({
  CORS_DENIED: {
    status: 403,
    meaning: "The app's CORS policy does not allow the origin of this preflight.",
    effect: "No machine sees the preflight, and the browser does not send the request.",
    isRetryable: false,
  },
});

export const cors = defineFilter({
  name: "CORS",
  settings: {
    cors: defineSetting(corsSetting, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: {
        origins: corsOrigin,
        methods: allowing(/^\*$/, plainName),
        headers: corsHeaders,
        expose_headers: corsHeaders,
      },
    }),
  },
  // CORS only relaxes the browser's same-origin policy, so it is not an access rule.
  onInvalid: "ignore",
  errors: ERRORS,
  compile({ cors: setting = false }): Filter | null {
    if (setting === false) return null;
    const policy = new CorsPolicy(setting);
    return {
      onRequest(request) {
        if (request.isSubrequest || request.get(HAS_POLICY)) return CONTINUE;
        request.set(HAS_POLICY, true);
        const origin = policy.allowedOrigin(request);
        const preflight = preflightOf(request);
        if (preflight !== null && origin !== null) {
          request.pinResponseEdit((response) => policy.editPreflight(response, origin, preflight));
          return request.reply({ status: 204 });
        }
        request.pinResponseEdit((response) => policy.editResponse(response, origin));
        return preflight === null ? CONTINUE : request.fail(ERRORS.CORS_DENIED);
      },
      // Covers a request that has ended before `onRequest`, for example because of an IP rule.
      onReply(request, reply) {
        if (request.isSubrequest || request.get(HAS_POLICY)) return;
        policy.editResponse(reply, policy.allowedOrigin(request));
      },
    };
  },
  describe({ cors: setting = false }, request, status) {
    const [origin] = request.headerValues("origin");
    if (origin === undefined || setting === false) return "add an Origin header to check an origin";
    const isAllowed = new CorsPolicy(setting).allowedOrigin(request) !== null;
    const verdict = `${isAllowed ? "allows" : "does not allow"} ${origin}`;
    return status === null ? verdict : `${verdict}, and responds to the preflight with ${status}`;
  },
});

const HAS_POLICY: RequestSlot<true> = { name: "a CORS policy applies" };
