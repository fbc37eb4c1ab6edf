/** A check of a TLS peer that runs after OpenSSL has verified its certificate chain. */

export interface PeerConnection {
  destroy(): void;
  on(event: "close", listener: () => void): unknown;
}

/**
 * Returns whether the peer with this DER certificate is accepted. If not, the caller closes the
 * connection. The check may also close an accepted connection later.
 */
export type PeerCheck = (
  connection: PeerConnection,
  certificate: Uint8Array | undefined,
) => boolean;
