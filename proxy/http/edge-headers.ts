/** Names of headers between edges that several filters read. Clients cannot send them. */

/** The first edge names a replay's target for a gateway in this header. */
export const REPLAY_TARGET_HEADER = "patina-replay-to";
/** The first edge names the route that it has chosen for a gateway in this header. */
export const ROUTE_HEADER = "patina-route";
/** Marks a request to a gateway, or a gateway's error, when the request may not move to another machine. */
export const RETRIED_HEADER = "x-forwarded-retried";
/** Marks a request that a gateway may decline, because the first edge can try another region. */
export const DECLINABLE_HEADER = "x-forwarded-declinable";
/** Marks a request to a gateway whose connection carries the requests of only one client. */
export const PRIVATE_HEADER = "x-forwarded-private";
/** A gateway names the machine that has asked for a replay in this header. */
export const REPLAY_SOURCE_HEADER = "patina-replay-by";
