/**
 * Keeps TCP services apart from HTTP services in the routing table.
 *
 * The route of a hostname or port that leads to a TCP service never has candidates, so an HTTP request
 * cannot reach that service. The candidates are on a second route of the app, which only `tcpRouteOf`
 * names.
 */
import { encodeTcpService, TCP_MODES } from "#model/rows/tcp-claims.ts";
import { appRouteOf } from "./app-routes.ts";
import type { Apps } from "./records/apps.ts";
import type { Names } from "./memory/names.ts";

/** Returns the routing table key of an app's TCP service. */
export function tcpRouteOf(appId: string, service: string): string {
  return appRouteOf(appId, tcpRouteNameOf(service));
}

/** Returns the name of the route that holds the candidates of a TCP service. */
export function tcpRouteNameOf(service: string): string {
  return PREFIX + service;
}

/** Returns whether a pooled string is a result of `tcpRouteNameOf`. */
export function isTcpRouteName(names: Names, name: number): boolean {
  return names.firstCode(name) === PREFIX.charCodeAt(0);
}

/** Returns whether a hostname or a port claim leads to an app's TCP service. */
export function isExposed(
  { apps: { routes }, names }: { readonly apps: Apps; readonly names: Names },
  app: number,
  name: string,
): boolean {
  return TCP_MODES.some((mode) => {
    const route = routes.find(app, names.find(encodeTcpService({ mode, name })));
    return routes.hostnameCount(route) > 0;
  });
}

const PREFIX = "@";
