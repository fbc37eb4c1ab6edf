/**
 * The admin token of the hosts that the benchmarks start. It is set in their configs, because earlier releases
 * neither generate a token nor accept `api.authz.required`. Corrosion gets the same requests, and ignores the header.
 */
export const ADMIN_TOKEN = "the-admin-token-of-the-benchmark";

/** The config key `api.authz` for a host with this token. */
export const AUTHZ = { "bearer-token": ADMIN_TOKEN };

/** Headers of an API request without a body. */
export const ADMIN_HEADERS = { authorization: `Bearer ${ADMIN_TOKEN}` };

/** Headers of an API request with a JSON body. */
export const ADMIN_JSON_HEADERS = { ...ADMIN_HEADERS, "content-type": "application/json" };
