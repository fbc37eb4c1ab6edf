/** The errors of basic auth and forward auth. */
import { declareErrors } from "../../http/proxy-error.ts";

export const AUTH_ERRORS = declareErrors({
  AUTH_REQUIRED: {
    status: 401,
    meaning: "The app requires a valid user name and password.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
  AUTH_BUSY: {
    status: 429,
    meaning: "Too many passwords are waiting to be checked.",
    effect: "No machine sees the request.",
    isRetryable: true,
  },
  AUTH_DENIED: {
    status: 403,
    meaning: "An access rule of the auth app denies this client.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
  AUTH_RATE_LIMITED: {
    status: 429,
    meaning: "The auth app has received too many requests. Try again later.",
    effect:
      "No machine sees the request. `Retry-After` has the seconds until the limit allows one.",
    isRetryable: true,
  },
  AUTH_UNAVAILABLE: {
    status: 503,
    meaning: "The edge could not authenticate the request.",
    effect: "No machine of the protected app sees the request.",
    isRetryable: true,
  },
  AUTH_TIMEOUT: {
    status: 504,
    meaning: "Authenticating the request took too long.",
    effect: "No machine of the protected app sees the request.",
    isRetryable: true,
  },
  AUTH_FORBIDDEN: {
    status: 502,
    meaning: "The app's forward_auth names an app that does not list it in auth_from.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
  AUTH_PATH_AMBIGUOUS: {
    status: 400,
    meaning:
      "The app uses forward auth, and the path has an invalid escape or a hidden dot segment.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
});
