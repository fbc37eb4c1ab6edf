/**
 * Error codes of the QUIC transport. They never reach an HTTP client. Malformed packets and frames
 * do not fail the transport. They are counted in `stats`, and fail at most the stream or connection
 * on which they arrived.
 */

/**
 * Connecting to a peer failed: the dial timed out, the peer closed during the handshake, or
 * dialling is in backoff after repeated failures (`details.retryAfterMs`). Nothing was delivered.
 * The caller may retry later.
 */
export const TRANSPORT_CONNECT = "TRANSPORT_CONNECT";

/**
 * The stream, its connection or the transport is closed (`details.reason`). Data that was already
 * sent may or may not have arrived. The caller may retry on a new stream.
 */
export const TRANSPORT_CLOSED = "TRANSPORT_CLOSED";

/**
 * A limit on connections, streams, queued bytes or frame size was exceeded (`details.limit`). The
 * rejected data was not queued, and an oversized incoming frame resets its stream. The caller may
 * retry when the load falls, unless the frame itself is too large.
 */
export const TRANSPORT_LIMIT = "TRANSPORT_LIMIT";

/**
 * One side rejected the other's certificate, or our own PEM files are unusable. `details.reason`
 * gives the cause, such as expiry, an unknown CA or the wrong address. The connection is closed,
 * and retries fail until the certificate is fixed.
 */
export const TRANSPORT_TLS = "TRANSPORT_TLS";

/**
 * The UDP socket could not be bound, because the address is in use, not local or invalid. Nothing
 * was started. Retries fail until the config is changed or the port is freed.
 */
export const TRANSPORT_BIND = "TRANSPORT_BIND";

/**
 * The native code of the QUIC backend in `gossip.quic_backend` cannot be loaded. Nothing was started.
 * Retries fail until the backend is installed or another one is chosen.
 */
export const TRANSPORT_BACKEND = "TRANSPORT_BACKEND";
