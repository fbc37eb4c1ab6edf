/** Declares the API's routes, and finds the ones that serve a path. */
import { assert } from "#base/errors.ts";
import type { ApiRequest } from "./api-request.ts";

/** One method on one path. */
export interface ApiRoute {
  readonly method: "GET" | "PUT" | "POST" | "PATCH" | "DELETE";
  /** A path such as `/v1/apps/{id}`. Each `{name}` matches one segment, which must not be empty. */
  readonly path: string;
  readonly acceptsTrailingSlash?: boolean;
  /**
   * The token scopes that may use the route, each with the query parameters that it may send. Admin
   * tokens may send anything. If this is omitted, the route needs an admin token.
   */
  readonly allow?: Readonly<Partial<Record<"read" | "app" | "metrics", readonly string[]>>>;
  /** Routes of one pool share a concurrency limit. Defaults to the path's segment after `/v1/`. */
  readonly pool?: string;
  /** Maximum number of requests in progress in the route's pool. Defaults to 128, as in Corrosion. */
  readonly concurrentMax?: number;
  /** Runs first for a cluster token. Resolves with true if it has passed the request to another member. */
  forward?(request: ApiRequest): Promise<boolean>;
  handle(request: ApiRequest): Promise<void> | void;
}

export interface PathMatch {
  /** The path's routes, one per method. */
  readonly routes: readonly ApiRoute[];
  /** The segments that the path's placeholders matched, still percent-encoded. */
  readonly segments: Readonly<Record<string, string>>;
}

export class RouteTable {
  readonly #paths: readonly {
    /** The path up to its first placeholder, which is cheaper to compare than the pattern. */
    readonly prefix: string;
    readonly pattern: RegExp;
    readonly routes: readonly ApiRoute[];
  }[];

  /** If several paths match a request, the first one is used. */
  constructor(all: readonly ApiRoute[]) {
    this.#paths = Array.from(
      Map.groupBy(all, ({ path }) => path),
      ([path, routes]) => {
        const methods = new Set(routes.map(({ method }) => method));
        assert(methods.size === routes.length, `two routes have the same method for ${path}`);
        const source = path.replaceAll(".", "\\.").replaceAll(/\{(\w+)\}/g, "(?<$1>[^/]+)");
        const ending = routes.some((route) => route.acceptsTrailingSlash) ? "/?" : "";
        const [prefix = ""] = path.split("{");
        return { prefix, pattern: new RegExp(`^${source}${ending}$`), routes };
      },
    );
  }

  /** Returns null if no route has this path. */
  match(path: string): PathMatch | null {
    for (const { prefix, pattern, routes } of this.#paths) {
      const found = path.startsWith(prefix) ? pattern.exec(path) : null;
      if (found !== null) return { routes, segments: found.groups ?? {} };
    }
    return null;
  }
}

/** Returns the `allow` of a route that read-only tokens and app tokens may use with these parameters. */
export function allowAnyToken(...parameters: string[]): NonNullable<ApiRoute["allow"]> {
  return { read: parameters, app: parameters };
}
