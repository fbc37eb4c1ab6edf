/** Retries a request elsewhere when a gateway reports that its region could not serve it. */
import type { ProxyErrorCode } from "../../exchange/errors.ts";
import { CONTINUE, defineFilter, type Filter } from "../../exchange/filter.ts";
import { NAME } from "../../http/core/header-names.ts";
import { RETRIED_HEADER } from "../../http/edge-headers.ts";

export const gatewayFailover = defineFilter({
  name: "gateway failover",
  filtersTcp: true,
  settings: {},
  onInvalid: "ignore",
  compile: () => FILTER,
});

const FILTER: Filter = {
  onlyResponsesWith: NAME.patinaError,
  onResponse(_request, response) {
    // A gateway removes this header from its machines' responses, so the error is the gateway's own.
    if (!response.upstream.isGateway) return CONTINUE;
    if (response.headerValues(RETRIED_HEADER).length > 0) {
      response.removeHeader(RETRIED_HEADER);
      return CONTINUE;
    }
    const named = response.headerValues("patina-error").at(-1);
    if (named === "UPSTREAM_RESET") return response.retry(named, true);
    const code = UNDELIVERED.find((one) => one === named);
    return code === undefined ? CONTINUE : response.retry(code, false);
  },
};

/** Errors that mean that no machine has seen the request, or that it is read-only. */
const UNDELIVERED: readonly ProxyErrorCode[] = [
  "ROUTE_NO_APP",
  "ROUTE_NO_MACHINE",
  "ROUTE_NO_GATEWAY",
  "ROUTE_REGION_LOOP",
  "ROUTE_ALL_FULL",
  "ROUTE_QUEUE_TIMEOUT",
  "ROUTE_WAKING",
  "ROUTE_WAKE_TIMEOUT",
  "ROUTE_NOT_READY",
  "ROUTE_UNHEALTHY",
  "ROUTE_HOST_DOWN",
  "PROXY_OVERLOAD",
  "UPSTREAM_CONNECT",
  "UPSTREAM_CONNECT_TIMEOUT",
];
