/**
 * Authenticates clients by their TLS certificates, and passes a verified certificate to the machine in
 * `Client-Cert` (RFC 9440).
 *
 * The TLS handshake verifies the certificate against the CAs of its server name, but accepts the connection
 * whatever the result is. This filter decides for each request, because a connection can carry requests for
 * other hostnames, a request can be routed to another app, and the CAs can change at any time.
 *
 * Only the first edge sees the certificate. It records the result in a header for the edge of another region.
 */
import { X509Certificate } from "node:crypto";
import { defineSetting } from "#model/settings/setting-definition.ts";
import { hostname, sentText, unchecked } from "#model/settings/foreign-syntax.ts";
import {
  CONTINUE,
  defineFilter,
  type RequestView,
  type ResponseView,
  type Verdict,
} from "../../exchange/filter.ts";
import { AUTHENTICATED_HEADER } from "../../http/core/header-names.ts";
import type { CaBundle, ClientTls, PeerCertificate } from "../../sockets/core/client-tls.ts";
import { plainName } from "../../tls/core/server-names.ts";
import { certificateRules, type Requirement, Requirements } from "./certificate-rules.ts";
import { CLIENT_CERT_ERRORS as ERRORS } from "./errors.ts";
import { setNginxHeaders } from "./nginx-headers.ts";

export const clientCertificates = defineFilter({
  name: "client certificates",
  settings: {
    client_certificates: defineSetting(certificateRules, {
      writers: ["token"],
      label: "owned",
      syntax: { hostnames: hostname, ca: unchecked, error_url: sentText },
    }),
  },
  onInvalid: "deny",
  errors: ERRORS,
  // A TCP client could send the machine any identity, even if certificates are optional.
  deniesTcp: ({ client_certificates: rules }) => rules !== undefined,
  compile({ client_certificates: rules }) {
    if (rules === undefined) return null;
    const requirements = new Requirements(rules);
    return {
      clientCasFor: (serverName) => requirements.of(serverName)?.bundle ?? null,
      onRequest: (request) => authenticate(request, requirements),
      onResponse: (_request, response) => preventCaching(response),
    };
  },
  describe(_settings, request, status) {
    if (status === null) return "admits a client without a certificate";
    if (request.peer.tls === undefined) return `denies plain HTTP with ${status}`;
    request.dryRun?.assume(
      "client_certificate",
      "explain assumes that the client sends no certificate",
    );
    return "requires a valid certificate";
  },
});

function authenticate(request: RequestView, requirements: Requirements): Verdict {
  if (
    request.peer.isEdge === true &&
    request.headerValues(AUTHENTICATED_HEADER).includes(recordOf(request))
  )
    return CONTINUE;
  for (const name of IDENTITY_HEADERS) request.removeHeader(name);
  if (request.hostApp !== request.app) return authenticateRouted(request, requirements);
  const requirement = requirements.of(request.host);
  if (requirement === null) return CONTINUE;
  const { bundle, isOptional } = requirement;
  setNginxHeaders(request, requirement, null);
  const tls = clientTlsOf(request);
  if (tls === undefined)
    return isOptional ? CONTINUE : request.fail(ERRORS.CLIENT_CERT_REQUIRED, NO_TLS_HINT);
  if (tls.serverName !== plainName(request.host))
    return request.fail(ERRORS.CLIENT_CERT_OTHER_NAME);
  if (!wasCheckedWithin(tls, bundle)) return request.fail(ERRORS.CLIENT_CERT_OUTDATED);
  if (tls.certificate !== null) return admit(request, tls.certificate, requirement);
  if (isOptional) return CONTINUE;
  return redirect(request, requirement) ?? request.fail(ERRORS.CLIENT_CERT_REQUIRED);
}

/**
 * Authenticates a request for another app's hostname. That hostname must not be a way around this app's
 * rules, so the certificate has to satisfy one of those that require a certificate, if there is any.
 */
function authenticateRouted(request: RequestView, { all, mandatory }: Requirements): Verdict {
  const tls = clientTlsOf(request);
  const accepted = mandatory.length > 0 ? mandatory : all;
  for (const requirement of all) setNginxHeaders(request, requirement, null);
  const checked =
    tls?.serverName === plainName(request.host) &&
    accepted.find(({ bundle }) => wasCheckedWithin(tls, bundle));
  if (checked && tls.certificate !== null) return admit(request, tls.certificate, checked);
  const [first] = mandatory;
  if (first === undefined) return CONTINUE;
  return redirect(request, first) ?? request.fail(ERRORS.CLIENT_CERT_REQUIRED);
}

/** Sends a rejected client to the rule's `error_url`. Returns null if there is none. */
function redirect(request: RequestView, { error_url: url }: Requirement): Verdict | null {
  return url === undefined ? null : request.reply({ status: 302, lines: [`location: ${url}`] });
}

function clientTlsOf({ peer }: RequestView): ClientTls | undefined {
  return peer.isEdge === true ? undefined : peer.tls;
}

/** Returns true if the handshake requested a certificate, and trusted no CA that is not in `bundle`. */
function wasCheckedWithin({ requestedCas }: ClientTls, bundle: CaBundle): boolean {
  return (
    requestedCas === bundle || requestedCas?.certificates.isSubsetOf(bundle.certificates) === true
  );
}

function admit(
  request: RequestView,
  certificate: PeerCertificate,
  requirement: Requirement,
): Verdict {
  const error = certificate.der.length > DER_BYTES_MAX ? "CERT_TOO_LARGE" : certificate.error;
  if (error !== null)
    return (
      redirect(request, requirement) ??
      request.fail(ERRORS.CLIENT_CERT_INVALID, `The reason is ${error}.`)
    );
  const { header, expiresAtMs } = IDENTITIES.getOrInsertComputed(certificate, identityOf);
  if (Date.now() > expiresAtMs) return request.fail(ERRORS.CLIENT_CERT_OUTDATED);
  request.isAuthenticated = true;
  request.pinHeader("client-cert", header);
  setNginxHeaders(request, requirement, certificate);
  request.pinHeader(AUTHENTICATED_HEADER, recordOf(request));
  return CONTINUE;
}

function recordOf({ app }: RequestView): string {
  return `certificate;${encodeURIComponent(app)}`;
}

interface Identity {
  readonly header: string;
  readonly expiresAtMs: number;
}

function identityOf({ der }: PeerCertificate): Identity {
  const { validToDate } = new X509Certificate(der);
  // X.509 times have whole seconds, and a certificate is valid during its last one.
  const expiresAtMs = validToDate.getTime() + 999;
  return { header: `:${Buffer.from(der).toString("base64")}:`, expiresAtMs };
}

/** A client's cache cannot vary by a header that the client has not sent (RFC 9440 section 2.4). */
function preventCaching(response: ResponseView): Verdict {
  const names = response.editedValues("vary").flatMap((value) => value.toLowerCase().split(","));
  if (!names.some((name) => IDENTITY_HEADERS.includes(name.trim()))) return CONTINUE;
  response.removeHeader("vary");
  response.addHeader("vary", "*");
  return CONTINUE;
}

const IDENTITIES = new WeakMap<PeerCertificate, Identity>();
const IDENTITY_HEADERS = ["client-cert", "client-cert-chain"];
/** In base64, a certificate of this size fits into the 8 KiB that nginx and Apache allow for a header. */
const DER_BYTES_MAX = 6_000;
const NO_TLS_HINT = "The request did not arrive on a TLS connection to this edge.";
