/** Reads the cache key of a GET or HEAD request, and the headers that affect its lookup. */
import { RULE_EFFECTS } from "#routing/rules/rule-effects.ts";
import { ruleRequestOf } from "#routing/rules/rule-request.ts";
import type { RequestView } from "../../exchange/filter.ts";
import { restrictionsOnCache } from "../../http/response-parties.ts";
import { type CodingName, forbidsTransform } from "../../http/content-codings.ts";
import { NAME } from "../../http/core/header-names.ts";
import { HeaderSelector } from "../../http/core/header-selector.ts";
import type { CacheRules } from "./cache-rules.ts";
import { type Directives, parseCacheControl } from "../../http/cache-directives.ts";
import type { EncodingRequest } from "./encodings.ts";
import type { Provenance, SettingsDigests } from "./provenance.ts";
import type { HostGenerations } from "./store/host-generations.ts";

/** The parts of an app's settings that its cache keys depend on. */
export interface KeySources {
  readonly rules: CacheRules;
  /** The codings with which the edge compresses the app's responses. */
  readonly offered: readonly CodingName[];
  readonly digests: SettingsDigests;
  readonly generations: HostGenerations;
  /** Identifies the app's settings in all regions. */
  readonly digest: string;
  /** Like `digest`, but also changes if this edge receives the same settings again. */
  readonly revision: string;
}

export class CacheRequest implements EncodingRequest, Provenance {
  readonly app: string;
  readonly service: string;
  readonly digest: string;
  /** The result of `revisionOf`. */
  readonly revision: string;
  readonly routingApp: string;
  /** The hostname, path and query, in the form that purges use. */
  readonly url: string;
  /** The path and query that the machine receives on a miss. */
  readonly upstreamTarget: string;
  /** The rest of the key, except for the headers in `Vary`. Its parts are separated by line feeds. */
  context: string;
  /** The names that the apps which have routed the request here add to `Vary`, separated by commas. */
  readonly sendersVary: string;
  readonly isHead: boolean;
  /** The request has credentials, so it stores and uses only public responses. */
  isAuthenticated: boolean;
  /** The request neither uses nor stores a response. */
  isBypass: boolean;
  /** The header or option that has set `isBypass`, or "" if it has another cause. */
  bypassedBy = "";
  /** The client's `Cache-Control`, or null if it has sent none. */
  directives: Directives | null = null;
  offered: readonly CodingName[];
  acceptEncoding = "";
  range = "";
  ifRange = "";
  ifNoneMatch = "";
  ifModifiedSince = "";
  #cacheControl = "";

  constructor(request: RequestView, cache: KeySources, isHead: boolean) {
    const { rules } = cache;
    const target = rules.withoutIgnored(request.target);
    this.upstreamTarget = rules.withoutIgnored(request.upstreamTarget);
    this.offered = cache.offered;
    this.app = request.app;
    this.service = request.service;
    this.digest = cache.digest;
    this.revision = revisionOf(cache, request.host);
    this.routingApp = cache.digests.routingAppOf(request);
    this.url = request.host + target;
    this.context = this.#routeOf(request, target);
    this.isHead = isHead;
    this.isAuthenticated = request.isAuthenticated;
    // A machine may read the body of a GET. After a replay, another machine has decided on this client.
    this.isBypass = request.bodyBytes > 0 || request.isRerouted;
    const effects = request.get(RULE_EFFECTS);
    // Two rules can send one URL to one service with different headers.
    if (effects !== undefined) this.context += `\nrule=${effects.rule}`;
    const restrictions = restrictionsOnCache(request);
    this.sendersVary = restrictions?.vary ?? "";
    if (this.sendersVary !== "") this.context += `\nvary=${this.sendersVary}`;
    this.isBypass ||= restrictions?.isBypass === true;
    const selector = request.peer.isTrusted ? FROM_TRUSTED_PEER : FROM_CLIENT;
    for (const [name, value] of request.receivedHeaders(selector)) this.#read(name, value);
    if (this.#cacheControl !== "") this.#readDirectives(this.#cacheControl, rules);
    if (!this.isBypass && rules.hasBypass) {
      const option = rules.bypassOf(ruleRequestOf(request), request.upstreamTarget);
      if (option !== null) this.#bypass(option);
    }
    if (this.url.length + this.context.length > KEY_LENGTH_MAX) this.isBypass = true;
  }

  /** Describes what the machine learns from the edge's own headers, and which machines may respond. */
  #routeOf(request: RequestView, target: string): string {
    const { authority, peer, steering } = request;
    const { upstreamTarget } = this;
    let key = this.service;
    if (peer.listener.isTls) key += "\ntls";
    // The edge drops headers of other clients that it forwards for a trusted peer.
    if (peer.isTrusted) key += "\ntrusted";
    // `Host`, `X-Forwarded-Host` and `X-Forwarded-Port` repeat the client's spelling and port.
    if (authority !== request.host) key += `\nauthority=${authority}`;
    // A gateway's response has the edits of that app, such as its CORS headers.
    if (this.routingApp !== "") key += `\nfrom=${this.routingApp}`;
    if (upstreamTarget !== target) key += `\ntarget=${upstreamTarget}`;
    if (steering.version !== "") key += `\nversion=${steering.version}`;
    if (steering.excludedVersions.length > 0) key += `\nexcept=${steering.excludedVersions.join()}`;
    if (isBoundToMachine(request)) key += `\nmachine=${steering.machineTag}`;
    return key;
  }

  #bypass(cause: string): void {
    this.isBypass = true;
    this.bypassedBy = cause;
  }

  #readDirectives(text: string, rules: CacheRules): void {
    if (forbidsTransform([text])) this.offered = [];
    if (rules.ignoresClientControl) return;
    if (isBypassingControl(text)) this.#bypass("the header cache-control");
    else this.directives = parseCacheControl([text]);
  }

  #read(name: string, value: string): void {
    switch (name) {
      case "authorization":
      case "proxy-authorization":
        this.isAuthenticated = true;
        break;
      case "cache-control":
        this.#cacheControl = joined(this.#cacheControl, value);
        break;
      case "accept-encoding":
        this.acceptEncoding = joined(this.acceptEncoding, value);
        break;
      case "range":
        // Compression skips even an empty range.
        this.range = joined(this.range, value || "invalid");
        break;
      case "if-range":
        this.ifRange = joined(this.ifRange, value);
        break;
      case "if-none-match":
        this.ifNoneMatch = joined(this.ifNoneMatch, value);
        break;
      case "if-modified-since":
        this.ifModifiedSince = joined(this.ifModifiedSince, value);
        break;
      case "forwarded":
        this.context += `\n${name}:${value.replaceAll(FORWARDED_NODE, "")}`;
        break;
      default:
        if (BYPASSING.includes(name) || STEERING.test(name)) this.#bypass(`the header ${name}`);
        else this.context += `\n${name}:${value}`;
    }
  }
}

/** Identifies the state of an app's settings and of a hostname. An entry of another revision is never served. */
function revisionOf({ generations, revision }: KeySources, host: string): string {
  const generation = generations.of(host);
  return generation === 0 ? revision : `${revision} ${generation}`;
}

/** Returns the key of a path with any query, because a link with a token never has the same URL twice. */
export function pathKeyOf(lookup: CacheRequest): string {
  const { app, isAuthenticated, revision, url } = lookup;
  return `path\n${app}\n${revision}\n${url.split("?", 1)[0]}\n${isAuthenticated ? "+" : "-"}`;
}

/** Returns whether a sticky session can stay on its machine although a split has chosen another version. */
export function isBoundToMachine({ steering }: RequestView): boolean {
  return steering.tagVersions !== null && steering.machineTag >= 0;
}

/** `no-transform` turns compression off, which must not decide what other clients receive. */
function isBypassingControl(text: string): boolean {
  return text.length > CONTROL_LENGTH_MAX || /no-store|no-transform/i.test(text);
}

function joined(earlier: string, value: string): string {
  return earlier === "" ? value : `${earlier}, ${value}`;
}

/** The headers with which a client makes a request conditional or partial. */
export const CONDITIONS = ["range", "if-range", "if-none-match", "if-modified-since"];
/** V8 hashes only the length of a string with more than 16,383 characters. */
export const KEY_LENGTH_MAX = 8_192;
/** No real client sends a longer `Cache-Control`, so it is not worth parsing. */
const CONTROL_LENGTH_MAX = 256;
/** Only the origin can evaluate the first two (RFC 9111 section 4.3.2). */
const BYPASSING = ["if-match", "if-unmodified-since", "transfer-encoding", "upgrade"];
/** Frameworks let these headers override the method, URL or scheme, and do not list them in `Vary`. */
const OVERRIDES = [
  "x-http-method-override",
  "x-http-method",
  "x-method-override",
  "x-original-url",
  "x-rewrite-url",
  "x-original-host",
  "x-host",
  "x-url-scheme",
  "front-end-https",
];
const NAMES = [
  "authorization",
  "proxy-authorization",
  "cache-control",
  "accept-encoding",
  ...CONDITIONS,
  ...BYPASSING,
  ...OVERRIDES,
];
const FROM_CLIENT = new HeaderSelector(NAMES);
/** A trusted proxy may have passed on its client's values, so they are part of the key. */
const FROM_TRUSTED_PEER = new HeaderSelector(
  [
    ...NAMES,
    "client-cert",
    "fly-src",
    "fly-forwarded-port",
    "fly-forwarded-proto",
    "fly-forwarded-ssl",
  ],
  [
    NAME.xForwardedProto,
    NAME.xForwardedHost,
    NAME.xForwardedPort,
    NAME.xForwardedOther,
    NAME.forwarded,
    NAME.steering,
  ],
);
const STEERING = /^(?:patina|fly)-(?:prefer|force)-/;
/** Matches the addresses in `Forwarded`, which differ for every client. */
const FORWARDED_NODE = /(?<=^|[,;] ?)(?:for|by)=(?:"[\w.:[\]-]*"|[\w.-]+)/gi;
