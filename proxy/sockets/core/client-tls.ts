/** The results of a client's TLS handshake that its requests need. */

export interface ClientTls {
  /** The server name (SNI) in lower case and without a trailing dot, or "" if the client sent none. */
  readonly serverName: string;
  /** The CAs that `certificate` was verified against. Null if the handshake requested no certificate. */
  readonly requestedCas: CaBundle | null;
  /** The client's certificate, or null if it sent none. */
  readonly certificate: PeerCertificate | null;
}

/** The CAs whose client certificates an app accepts. */
export interface CaBundle {
  readonly pem: string;
  /** A distinct string for each certificate in `pem`, for comparing bundles. */
  readonly certificates: ReadonlySet<string>;
}

/** A certificate whose private key the peer has proved to hold. */
export interface PeerCertificate {
  readonly der: Uint8Array;
  /** OpenSSL's name for the reason why the chain is invalid, or null if it has been verified. */
  readonly error: string | null;
}
