/** The errors of apps that authenticate clients by certificate. */
import { declareErrors } from "../../http/proxy-error.ts";

export const CLIENT_CERT_ERRORS = declareErrors({
  CLIENT_CERT_REQUIRED: {
    status: 403,
    meaning: "The app requires a TLS client certificate.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
  CLIENT_CERT_INVALID: {
    status: 403,
    meaning: "The app does not accept this client certificate.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
  // A browser that has reused another hostname's HTTP/2 connection opens a new one after a 421.
  CLIENT_CERT_OTHER_NAME: {
    status: 421,
    meaning: "This hostname uses client certificates, so it needs its own TLS connection.",
    effect: "No machine sees the request. The connection stays open.",
    isRetryable: true,
  },
  CLIENT_CERT_OUTDATED: {
    status: 421,
    meaning: "The client certificate must be checked again on a new TLS connection.",
    effect: "No machine sees the request. The connection closes after its other requests.",
    isRetryable: true,
    closesConnection: true,
  },
});
