/** Applies an app's cache options to requests and responses. */
import {
  isWithin,
  keyOf,
  normalizePath,
  pathAfterAuthority,
  withoutTrailingSlash,
} from "#routing/rules/request-path.ts";
import { pathOf, type RuleRequest } from "#routing/rules/rule-request.ts";
import type { CacheOptions } from "./cache-setting.ts";
import { isAssetDirectory, isFallback, isTypeOfExtension } from "./file-types.ts";
import { namePatternOf, withoutParameters } from "./purges.ts";

export class CacheRules {
  readonly ignoresClientControl: boolean;
  readonly hasBypass: boolean;
  readonly #lifetimes: NonNullable<CacheOptions["default_lifetimes"]>;
  readonly #bypassPaths: readonly string[];
  readonly #bypassCookies: RegExp | null;
  readonly #ignoredParameters: RegExp | null;

  constructor(options: CacheOptions) {
    const { default_lifetimes: lifetimes = [], bypass_paths: paths = [] } = options;
    this.ignoresClientControl = options.ignore_client_cache_control === true;
    this.#lifetimes = lifetimes;
    this.#bypassPaths = paths.map((path) => withoutTrailingSlash(keyOf(path)).toLowerCase());
    this.#bypassCookies = namePatternOf(options.bypass_cookies);
    this.#ignoredParameters = namePatternOf(options.ignore_query);
    this.hasBypass = paths.length > 0 || this.#bypassCookies !== null;
  }

  /** Returns the option that makes a request bypass the cache, or null. */
  bypassOf(request: RuleRequest, upstreamTarget: string): "bypass_paths" | "bypass_cookies" | null {
    if (this.#isBypassed(request.path) || this.#isBypassed(pathOf(upstreamTarget)))
      return "bypass_paths";
    const pattern = this.#bypassCookies;
    const isNamed = (text: string, at: number): boolean => at % 2 === 0 && !!pattern?.test(text);
    return pattern !== null && request.pairs("cookies").some(isNamed) ? "bypass_cookies" : null;
  }

  withoutIgnored(target: string): string {
    return withoutParameters(target, this.#ignoredParameters);
  }

  /**
   * Returns the lifetime in seconds for a response without caching instructions, or undefined. A URL such as
   * `/account/x.css` or `/assets/..%2Faccount` must not trick the cache into storing a user's page.
   * `contentType` is null for a 304, which has no type and only triggers a fetch of the complete response.
   */
  defaultLifetimeOf(target: string, contentType: string | null): number | undefined {
    const path = pathOf(target);
    if (this.#lifetimes.length === 0 || AMBIGUOUS_PATH.test(path)) return undefined;
    const extension = /\.(\w{1,16})$/.exec(path)?.[1]?.toLowerCase() ?? "";
    if (contentType !== null && isFallback(contentType, extension)) return undefined;
    const isDisguised = contentType !== null && !isTypeOfExtension(contentType, extension);
    const isPage = extension === "" && /html/i.test(contentType ?? "");
    const covers = (prefix: string): boolean =>
      isWithin(path, withoutTrailingSlash(prefix)) && !(isPage && isAssetDirectory(prefix));
    const matching = this.#lifetimes.find(
      ({ paths, extensions }) =>
        paths?.some(covers) !== false &&
        (extensions === undefined || (extensions.includes(extension) && !isDisguised)),
    );
    return matching && matching.ttl_ms / 1_000;
  }

  /** Matches every spelling that some server reads as a bypassed path. */
  #isBypassed(path: string): boolean {
    if (this.#bypassPaths.length === 0) return false;
    return [path, pathAfterAuthority(path)].some((reading) => {
      if (reading === null) return false;
      const normal = normalizePath(reading);
      if (normal === null || normal.needsNormalForm || normal.stem !== null) return true;
      const key = normal.key.toLowerCase();
      return this.#bypassPaths.some((one) => isWithin(key, one));
    });
  }
}

/** Matches dot segments, parameters, and raw or escaped characters at which some servers end a path. */
const AMBIGUOUS_PATH = /[;\\#]|\/\.\.?(?:\/|$)|%(?:[01].|2[35EF]|3[BF]|5C)/i;
