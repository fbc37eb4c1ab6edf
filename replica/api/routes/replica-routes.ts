/** The routes that every replica serves: Corrosion's API, the replica's status, and waiting for a write. */
import type { ApiRoute } from "../server/route-table.ts";
import { STATE_ROUTES } from "./state-routes.ts";
import { STATEMENT_ROUTES } from "./statement-routes.ts";
import { STREAM_ROUTES } from "./stream-routes.ts";
import { WAIT_ROUTE } from "./wait-route.ts";

export const REPLICA_ROUTES: readonly ApiRoute[] = [
  ...STATEMENT_ROUTES,
  ...STREAM_ROUTES,
  ...STATE_ROUTES,
  WAIT_ROUTE,
];
