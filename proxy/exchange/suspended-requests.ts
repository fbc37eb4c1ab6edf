/**
 * Aborts the requests, WebSockets and TCP connections that are open when their app is suspended. New requests
 * are denied by the app's policy.
 */
import { appRouteOf } from "#routing/table/app-routes.ts";
import { clientFailure } from "./attempts/attempt-failures.ts";
import type { EngineParts, OpenExchange } from "./engine-parts.ts";
import { PROXY_ERRORS } from "./errors.ts";

/** There is one instance per engine. */
export class SuspendedRequests {
  readonly #parts: EngineParts;
  #checkedSerial = 0;

  constructor(parts: EngineParts) {
    this.#parts = parts;
  }

  /** Checks all open requests if an app has been suspended since the last call. */
  abort(): void {
    const { deadlines, settings } = this.#parts;
    const serial = settings.router.suspensionSerial();
    if (serial === this.#checkedSerial) return;
    this.#checkedSerial = serial;
    const open: OpenExchange[] = [];
    deadlines.each((connection) => open.push(...(connection.exchanges?.() ?? [])));
    for (const exchange of open)
      if (exchange.phase !== "idle" && this.#isSuspended(exchange))
        exchange.failAttempt(clientFailure("APP_SUSPENDED"));
  }

  /** A filter can have sent the request to another app than that of its hostname. */
  #isSuspended({ record, appId }: OpenExchange): boolean {
    const routes = [record.route, appRouteOf(appId), ...(record.isTcp ? [] : [record.hostRoute])];
    return routes.some(
      (route) => this.#parts.policies.of(route).denial === PROXY_ERRORS.APP_SUSPENDED,
    );
  }
}
