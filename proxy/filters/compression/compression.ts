/**
 * Compresses responses. It runs on every edge, so the edge that reaches the machine compresses first, which
 * also saves bandwidth between regions.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { unchecked } from "#model/settings/foreign-syntax.ts";
import { listOf } from "#model/settings/setting-shapes.ts";
import { flag, oneOf, type ValueReader } from "#model/settings/setting-values.ts";
import {
  CONTINUE,
  defineFilter,
  type Filter,
  type FilterThread,
  type RequestView,
  type ResponseView,
} from "../../exchange/filter.ts";
import { isDigest } from "../../http/digest-headers.ts";
import { addVary } from "../../http/vary.ts";
import { CODINGS } from "./codings.ts";
import { Compressor } from "./compressor.ts";
import {
  ALL_CODINGS,
  type CompressionSetting,
  forbidsTransform,
  negotiate,
  offeredBy,
  WAS_SKIPPED,
} from "../../http/content-codings.ts";

interface Config {
  readonly buffers_bytes_max: number;
}

const codingList = listOf(oneOf(...ALL_CODINGS), ALL_CODINGS.length);
const codings: ValueReader<CompressionSetting> = {
  jsonSchema: { anyOf: [{ type: "boolean" }, { type: "array", items: { type: "string" } }] },
  allowed: `true, false, or a list of ${ALL_CODINGS.join(", ")} in order of preference`,
  read: (written) =>
    flag.read(written) ??
    codingList.read(typeof written === "string" ? written.trim().split(/\s*[,\s]\s*/) : written),
};

export const compression = defineFilter({
  name: "compression",
  settings: {
    compression: defineSetting(codings, {
      writers: ["token", "namespace"],
      label: "owned",
      syntax: unchecked,
    }),
  },
  onInvalid: "ignore",
  compile({ compression: setting = false }, thread: FilterThread<Config>): Filter | null {
    if (setting === false) return null;
    const offered = offeredBy(setting);
    const open = thread.once(createCounts);
    return {
      onResponse(request, response) {
        if (response.status === 304) {
          confirmStored(request, response, negotiate(offered, request) !== null);
          return CONTINUE;
        }
        if (!isCompressible(response)) return CONTINUE;
        addVary(response, "accept-encoding");
        const isComplete = response.hasBody && response.status !== 206;
        const name = isComplete ? negotiate(offered, request) : null;
        if (name === null) return CONTINUE;
        const release = thread.isOverloaded ? null : open.acquire(response.upstream.appId);
        if (release === null) {
          request.set(WAS_SKIPPED, true);
          return CONTINUE;
        }
        response.transformBody(new Compressor(CODINGS[name]).once("close", release));
        response.addHeader("content-encoding", name);
        describeCompressed(response);
        return CONTINUE;
      },
    };
  },
  describe({ compression: setting = false }, request) {
    const name = negotiate(offeredBy(setting), request);
    return name === null ? "off for this request" : `${name}, if the response is compressible`;
  },
});

/** For a 206, returns whether the complete response is compressible. Both need the same `Vary`. */
function isCompressible(response: ResponseView): boolean {
  const [type = ""] = response.editedValues("content-type");
  const isPartial = response.status === 206;
  const [length = Infinity] = isPartial ? [] : response.headerValues("content-length");
  return (
    (TEXT_TYPES.test(type) || (isPartial && /^multipart\/byteranges/i.test(type))) &&
    Number(length) >= BYTES_MIN &&
    allowsEncoding(response)
  );
}

function allowsEncoding(response: ResponseView): boolean {
  return (
    response.editedValues("content-encoding").length === 0 &&
    !forbidsTransform(response.editedValues("cache-control"))
  );
}

function describeCompressed(response: ResponseView): void {
  weakenEtag(response);
  for (const [name] of response.allEditedHeaders())
    if (name === "accept-ranges" || isDigest(name)) response.removeHeader(name);
}

/** A strong validator promises identical bytes, but the output depends on when the stream was flushed. */
function weakenEtag(response: ResponseView): void {
  const [etag] = response.editedValues("etag");
  if (etag === undefined || etag.startsWith("W/")) return;
  response.removeHeader("etag");
  response.addHeader("etag", `W/${etag}`);
}

/**
 * Gives a 304 the `Vary` and `ETag` of the response that the client has stored, because a cache copies them
 * into that response (RFC 9110 section 15.4.5). Most 304s have no `Content-Type`. `Vary` is then added
 * anyway, because an unneeded one only splits a cache entry.
 */
function confirmStored(request: RequestView, response: ResponseView, isAccepted: boolean): void {
  const [etag = ""] = response.editedValues("etag");
  const stored = request.headerValues("if-none-match").join();
  const isWeakened = etag !== "" && stored.includes(`W/${etag}`);
  const [type] = response.editedValues("content-type");
  const mayVary = (type === undefined || TEXT_TYPES.test(type)) && allowsEncoding(response);
  if (isWeakened || mayVary) addVary(response, "accept-encoding");
  if (isWeakened || (mayVary && isAccepted && stored === "")) describeCompressed(response);
}

/**
 * Limits the number of responses that one thread compresses concurrently, in total and per app. The limit
 * follows `proxy.buffers_bytes_max`, and therefore the memory budget.
 */
function createCounts({ config }: FilterThread<Config>): {
  acquire(appId: string): (() => void) | null;
} {
  const openMax = Math.min(Math.max(config.buffers_bytes_max / STREAM_BYTES, OPEN_MIN), OPEN_MAX);
  const countByApp = new Map<string, number>();
  let total = 0;
  const add = (appId: string, change: number): void => {
    const count = (countByApp.get(appId) ?? 0) + change;
    total += change;
    if (count === 0) countByApp.delete(appId);
    else countByApp.set(appId, count);
  };
  return {
    acquire(appId) {
      if (total >= openMax || (countByApp.get(appId) ?? 0) >= openMax / 2) return null;
      add(appId, 1);
      return () => add(appId, -1);
    },
  };
}

/** Event streams are excluded, because each would hold a compressor's memory for hours. */
const TEXT_TYPES =
  /^(?:text\/(?!event-stream)|(?:application\/(?:json|x-ndjson|(?:x-)?javascript|xml|wasm)|font\/[ot]tf|(?!application\/grpc)[\w.-]+\/[\w.-]+\+(?:json|xml))\s*(?:;|$))/i;
/** A smaller body fits in one packet anyway. */
const BYTES_MIN = 1_024;
const OPEN_MIN = 16;
const OPEN_MAX = 256;
/** Approximate memory of one open stream, with its buffers. */
const STREAM_BYTES = 2 ** 20;
