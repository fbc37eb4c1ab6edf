/**
 * Internal names that are looked up like hostnames, but select an app directly. They are not valid
 * as the host of a real request.
 */

/** The app and service that a host routes to. `service` is null for the app's default route. */
export interface RouteParts {
  readonly appId: string;
  readonly service: string | null;
}

/**
 * Returns the internal name, used in place of a hostname, that selects one service of an app, or
 * for its default route.
 */
export function appRouteOf(appId: string, service = ""): string {
  // Unlike a concatenation, `join` returns a flat string, whose characters are faster to read.
  return (service === "" ? [APP_ROUTE, appId] : [APP_ROUTE, appId, SEPARATOR, service]).join("");
}

/**
 * Returns whether `route` came from `appRouteOf`. Checking one character first rules out every real
 * hostname without a `startsWith` call on each pick.
 */
export function isAppRoute(route: string): boolean {
  const slashAt = APP_ROUTE.length - 1;
  return route.length > slashAt && route[slashAt] === "/" && route.startsWith(APP_ROUTE);
}

/** Reverses `appRouteOf`. */
export function partsOfAppRoute(route: string): RouteParts {
  const at = route.indexOf(SEPARATOR);
  if (at < 0) return { appId: route.slice(APP_ROUTE.length), service: null };
  return { appId: route.slice(APP_ROUTE.length, at), service: route.slice(at + 1) };
}

const APP_ROUTE = "app/";
const SEPARATOR = "\n";
