/** The errors of routing rules. */
import { declareErrors } from "../../http/proxy-error.ts";

export const RULE_ERRORS = declareErrors({
  RULE_PATH_AMBIGUOUS: {
    status: 400,
    meaning:
      "The app has routing rules, and the path has an invalid escape or servers would read it in different ways.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
  RULE_FORBIDDEN: {
    status: 502,
    meaning:
      "A routing rule leads to an app that does not allow it (route_from), or blocks an auth check.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
});
