/**
 * Lets only the first edge decide that a request belongs to a deep wildcard or the catch-all.
 *
 * A gateway may lack a hostname that the first edge has, and regions may have different catch-alls. If the
 * gateway used its own, one app's machines would receive the requests and cookies of another app's users.
 */
import { appRouteOf } from "#routing/table/app-routes.ts";
import { withLine } from "../../http/core/header-edits.ts";
import { ROUTE_HEADER } from "../../http/edge-headers.ts";
import type { Router } from "../../upstream/types.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import type { RequestView } from "../filter.ts";
import { subrequestRouteOf } from "./subrequest.ts";

/** Returns the request for a gateway. It names the host's route if a broad pattern has matched. */
export function requestForGateway({ client, parts, record }: ExchangeContext): Buffer {
  const isByHost = !record.isTcp && client.subrequest === undefined;
  const route = isByHost ? parts.settings.router.broadRouteOf(record.host) : null;
  if (route === null) return record.head;
  const named = new URLSearchParams({ app: route.appId, service: route.service ?? "" }).toString();
  // The line comes last, because earlier releases read only the first line of this header.
  const line = `${ROUTE_HEADER}: ${PREFIX}${named}`;
  return Buffer.from(withLine(record.head, record.headLength, line).buffer);
}

/** Returns the routing table key that replaces the host at a gateway, or "" if the host is the key. */
export function routeAtGateway(request: RequestView, router: Router): string {
  const named = request.headerValues(ROUTE_HEADER).at(-1);
  if (named?.startsWith(PREFIX) === true) return subrequestRouteOf(named.slice(PREFIX.length));
  return router.broadRouteOf(request.host) === null ? "" : NO_APP;
}

const PREFIX = "host;";
const NO_APP = appRouteOf("");
