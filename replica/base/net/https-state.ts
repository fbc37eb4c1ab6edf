/** Describes how certificates affect the redirect to HTTPS. */

/**
 * Whether a TLS handshake for a host would succeed, which it does only if the state is `ready`. `off` means that
 * the hostname has `tls: off`, and `unpublished` that no app has it.
 */
export type HttpsState = "ready" | "missing" | "off" | "unpublished";

/** Returns whether the redirect depends on the host's `HttpsState`. `appChoice` is the app's `redirect_https`. */
export function waitsForCertificate(
  appChoice: boolean | "when_ready" | null | undefined,
  hasAcme: boolean,
): boolean {
  // An app that always redirects may be behind a proxy that has the certificate.
  return appChoice === "when_ready" || (appChoice !== true && hasAcme);
}
