/**
 * Message types and encoding of the admin socket protocol, which is compatible with Corrosion's
 * (docs/internals/wire-protocol.md).
 *
 * Each message is `length(u32, big-endian) | JSON`. The server responds to a request with any
 * number of `Log` and `Json` messages, followed by `Success` or `Error`. Enums use serde's
 * encoding: a variant without fields is a string, and a variant with fields is an object with one
 * key. `Status`, `EnableCollection`, `AcceptLoss`, `Removed`, `Edge` and `Schema` are Patina extensions.
 */
import { failure, success, type Result } from "#base/result.ts";
import { errorText } from "#base/errors.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { actorIdToBytes } from "../core/wire/actor-id.ts";
import type { ActorId, ExplainedRequest } from "../types.ts";
import { isRemovedRow, type RemovedRow } from "../store/collection/removed-row.ts";
import type { SchemaFile } from "../store/schema/schema-files.ts";

/** A parsed admin request. */
export type AdminRequest =
  | { readonly kind: "ping" }
  | { readonly kind: "status" }
  | { readonly kind: "enableCollection" }
  | { readonly kind: "reload" }
  | { readonly kind: "reloadDicts" }
  | { readonly kind: "schemaApply"; readonly files: readonly SchemaFile[] }
  | { readonly kind: "syncGenerate" }
  | { readonly kind: "reconcileGaps" }
  | { readonly kind: "acceptLoss" }
  | { readonly kind: "checkBookieConsistency" }
  | {
      readonly kind: "processBufferedChanges";
      readonly actorId: ActorId;
      readonly version: number;
    }
  | { readonly kind: "rejoin" }
  | { readonly kind: "members" }
  | { readonly kind: "membershipStates" }
  /** `clusterId` ranges from 0 to 65,535. */
  | { readonly kind: "setClusterId"; readonly clusterId: number }
  | { readonly kind: "actorVersion"; readonly actorId: ActorId; readonly version: number }
  | { readonly kind: "subsList" }
  | { readonly kind: "subsInfo"; readonly hash: string | null; readonly id: string | null }
  | { readonly kind: "logSet"; readonly filter: string }
  | { readonly kind: "logReset" }
  | { readonly kind: "plumtreeStats" }
  | EdgeRoutesRequest
  | {
      readonly kind: "edgeExplain";
      readonly host: string;
      readonly request?: ExplainedRequest;
      /** Whether the edge also tests DNS and connections. */
      readonly probe?: boolean;
      /** Whether the user has typed only a hostname, so that the request's scheme is a guess. */
      readonly isSchemeAssumed?: boolean;
    }
  /** Sent by an edge process that an upgrade has replaced. The edge parses `body`. */
  | { readonly kind: "forwardWake"; readonly body: unknown }
  | RemovedRequest
  | QuarantineRequest;

/** A request about the rows that repairs and audits have removed. */
export type RemovedRequest =
  | { readonly kind: "removedList"; readonly after: number }
  | { readonly kind: "removedPublish" | "removedClear"; readonly ids: readonly number[] }
  | { readonly kind: "removedImport"; readonly row: RemovedRow };

/** Requests a page of up to `limit` hostnames with their routes, starting after `after`. */
interface EdgeRoutesRequest {
  readonly kind: "edgeRoutes";
  readonly limit: number;
  readonly after?: string;
}

/** A query or action on an edge's quarantine. `list` ignores `id`. */
export interface QuarantineRequest {
  readonly kind: "quarantine";
  readonly action: "list" | "show" | "release" | "drop";
  readonly id: string;
}

export type AdminResponse =
  | {
      readonly Log: {
        readonly level: string;
        readonly msg: string;
        readonly ts: readonly number[];
      };
    }
  | { readonly Json: unknown }
  | { readonly Error: { readonly msg: string } }
  | "Success";

/**
 * Encodes a time as serde encodes the `time` crate's `OffsetDateTime`, the only format that
 * Corrosion's CLI accepts: year, day of year, hour, minute, second, nanosecond, and the UTC offset
 * in hours, minutes and seconds.
 */
export function timeParts(wallMs: number): readonly number[] {
  const date = new Date(wallMs);
  const year = date.getUTCFullYear();
  const day = 1 + Math.floor((wallMs - Date.UTC(year, 0, 1)) / DAY_MS);
  const clock = [date.getUTCHours(), date.getUTCMinutes(), date.getUTCSeconds()];
  return [year, day, ...clock, date.getUTCMilliseconds() * 1e6, 0, 0, 0];
}

/** Parses a request frame. The error quotes the input so that the user can see the mistake. */
export function parseRequest(frame: Uint8Array): Result<AdminRequest, string> {
  let value: unknown;
  try {
    value = JSON.parse(UTF8.decode(frame));
  } catch (error) {
    return failure(`not JSON: ${errorText(error)}`);
  }
  const request = requestFrom(value);
  return request === null ? failure(`unknown request: ${shortText(value)}`) : success(request);
}

/** Encodes a message as one frame, including the length prefix. */
export function encodeMessage(message: unknown): Uint8Array {
  const json = new TextEncoder().encode(JSON.stringify(message, jsonSafe));
  const frame = new Uint8Array(LENGTH_BYTES + json.length);
  new DataView(frame.buffer).setUint32(0, json.length);
  frame.set(json, LENGTH_BYTES);
  return frame;
}

/** Splits a byte stream into frames. Buffers at most one frame of `frameBytesMax` bytes. */
export class AdminFrames {
  readonly #frameBytesMax: number;
  #chunks: Uint8Array[] = [];
  #bytes = 0;

  constructor(frameBytesMax: number) {
    this.#frameBytesMax = frameBytesMax;
  }

  /** Appends received bytes. */
  push(chunk: Uint8Array): void {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
  }

  /**
   * Returns the next complete frame without its length prefix, or null if more bytes are needed. An
   * error is permanent.
   */
  next(): Result<Uint8Array | null, string> {
    if (this.#bytes < LENGTH_BYTES) return success(null);
    const joined = this.#joined();
    const length = new DataView(joined.buffer, joined.byteOffset).getUint32(0);
    if (length > this.#frameBytesMax) {
      return failure(`the message has ${length} bytes, but the limit is ${this.#frameBytesMax}`);
    }
    const end = LENGTH_BYTES + length;
    if (joined.length < end) return success(null);
    this.#chunks = [joined.subarray(end)];
    this.#bytes = joined.length - end;
    return success(joined.subarray(LENGTH_BYTES, end));
  }

  /** Concatenates the buffered chunks. Frames are small, so this happens about once per frame. */
  #joined(): Uint8Array {
    const [first] = this.#chunks;
    if (this.#chunks.length === 1 && first !== undefined) return first;
    const joined = new Uint8Array(this.#bytes);
    let at = 0;
    for (const chunk of this.#chunks) {
      joined.set(chunk, at);
      at += chunk.length;
    }
    this.#chunks = [joined];
    return joined;
  }
}

function requestFrom(value: unknown): AdminRequest | null {
  if (typeof value === "string") return UNIT_REQUESTS.get(value) ?? null;
  const [name, inner] = onlyEntry(value);
  if (name === "Sync") return syncRequest(inner);
  if (name === "Cluster") return clusterRequest(inner);
  if (name === "Actor") return actorRequest(inner);
  if (name === "Subs") return subsRequest(inner);
  if (name === "Log") return logRequest(inner);
  if (name === "Plumtree") return inner === "Stats" ? { kind: "plumtreeStats" } : null;
  if (name === "Edge") return edgeRequest(inner);
  if (name === "Removed") return removedRequest(inner);
  if (name === "Schema") return schemaRequest(inner);
  return null;
}

function syncRequest(value: unknown): AdminRequest | null {
  if (value === "Generate") return { kind: "syncGenerate" };
  if (value === "AcceptLoss") return { kind: "acceptLoss" };
  if (value === "ReconcileGaps") return { kind: "reconcileGaps" };
  if (value === "CheckBookieConsistency") return { kind: "checkBookieConsistency" };
  const [name, fields] = onlyEntry(value);
  if (name !== "ProcessBufferedChanges") return null;
  const place = versionPlace(fields);
  return place === null ? null : { kind: "processBufferedChanges", ...place };
}

function clusterRequest(value: unknown): AdminRequest | null {
  if (value === "Rejoin") return { kind: "rejoin" };
  if (value === "Members") return { kind: "members" };
  if (value === "MembershipStates") return { kind: "membershipStates" };
  const [name, clusterId] = onlyEntry(value);
  if (name !== "SetId" || !isIntegerUpTo(clusterId, 0xffff)) return null;
  return { kind: "setClusterId", clusterId };
}

function actorRequest(value: unknown): AdminRequest | null {
  const [name, fields] = onlyEntry(value);
  const place = name === "Version" ? versionPlace(fields) : null;
  return place === null ? null : { kind: "actorVersion", ...place };
}

function subsRequest(value: unknown): AdminRequest | null {
  if (value === "List") return { kind: "subsList" };
  const [name, fields] = onlyEntry(value);
  if (name !== "Info" || typeof fields !== "object" || fields === null) return null;
  const { hash = null, id = null } = fields as { hash?: unknown; id?: unknown };
  if (!isTextOrNull(hash) || !isTextOrNull(id)) return null;
  return { kind: "subsInfo", hash, id };
}

function logRequest(value: unknown): AdminRequest | null {
  if (value === "Reset") return { kind: "logReset" };
  const [name, fields] = onlyEntry(value);
  const filter = name === "Set" ? (fields as { filter?: unknown } | null)?.filter : undefined;
  return typeof filter === "string" ? { kind: "logSet", filter } : null;
}

function edgeRequest(value: unknown): AdminRequest | null {
  const [name, fields] = onlyEntry(value);
  const { limit, host, after, request, probe, isSchemeAssumed } = (fields ?? {}) as Readonly<
    Record<string, unknown>
  >;
  if (name === "Routes" && isIntegerUpTo(limit, ROUTES_MAX)) {
    return { kind: "edgeRoutes", limit, ...(typeof after === "string" ? { after } : {}) };
  }
  if (name === "Relay") return { kind: "forwardWake", body: fields };
  if (name === "Quarantine") return quarantineRequest(fields);
  if (name !== "Explain" || typeof host !== "string") return null;
  if (request === undefined) return { kind: "edgeExplain", host };
  const flags = {
    ...(probe === true && { probe }),
    ...(isSchemeAssumed === true && { isSchemeAssumed }),
  };
  return isExplainedRequest(request) ? { kind: "edgeExplain", host, request, ...flags } : null;
}

function isExplainedRequest(value: unknown): value is ExplainedRequest {
  const {
    method,
    scheme,
    target,
    clientAddress,
    localAddress = "",
    headers,
  } = (value ?? {}) as ExplainedRequest;
  if (!Array.isArray(headers) || !headers.every((one) => Array.isArray(one))) return false;
  const texts = [method, scheme, target, clientAddress, localAddress, ...headers.flat()];
  return texts.every((text) => typeof text === "string") && target.startsWith("/");
}

function removedRequest(value: unknown): RemovedRequest | null {
  const [name, inner] = onlyEntry(value);
  const isId = (id: unknown): id is number => isIntegerUpTo(id, Number.MAX_SAFE_INTEGER);
  if (name === "List") return isId(inner) ? { kind: "removedList", after: inner } : null;
  if (name === "Import") return isRemovedRow(inner) ? { kind: "removedImport", row: inner } : null;
  if (!Array.isArray(inner) || !inner.every(isId)) return null;
  if (name === "Publish") return { kind: "removedPublish", ids: inner };
  return name === "Clear" ? { kind: "removedClear", ids: inner } : null;
}

function schemaRequest(value: unknown): AdminRequest | null {
  const [name, fields] = onlyEntry(value);
  const { files } = (fields ?? {}) as { files?: unknown };
  if (name !== "Apply" || !Array.isArray(files) || !files.every(isSchemaFile)) return null;
  return { kind: "schemaApply", files };
}

function isSchemaFile(value: unknown): value is SchemaFile {
  const { name, text } = (value ?? {}) as Partial<SchemaFile>;
  return typeof name === "string" && typeof text === "string";
}

function quarantineRequest(fields: unknown): QuarantineRequest | null {
  const { action, id } = (fields ?? {}) as Partial<QuarantineRequest>;
  const isAction = ["list", "show", "release", "drop"].includes(action ?? "");
  if (!isAction || action === undefined || typeof id !== "string") return null;
  return { kind: "quarantine", action, id };
}

function versionPlace(fields: unknown): { actorId: ActorId; version: number } | null {
  if (typeof fields !== "object" || fields === null) return null;
  const { actor_id, version } = fields as { actor_id?: unknown; version?: unknown };
  if (typeof actor_id !== "string" || !isIntegerUpTo(version, Number.MAX_SAFE_INTEGER)) return null;
  const actorId = actor_id.toLowerCase();
  return actorIdToBytes(actorId) === null ? null : { actorId, version };
}

/** Returns the key and value of a single-key object, or `NO_ENTRY` for anything else. */
function onlyEntry(value: unknown): readonly [string, unknown] {
  if (typeof value !== "object" || value === null) return NO_ENTRY;
  const entries = Object.entries(value);
  return entries.length === 1 ? (entries[0] ?? NO_ENTRY) : NO_ENTRY;
}

function isIntegerUpTo(value: unknown, max: number): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= max;
}

function isTextOrNull(value: unknown): value is string | null {
  return value === null || typeof value === "string";
}

function shortText(value: unknown): string {
  const text = JSON.stringify(value);
  return text.length > 100 ? `${text.slice(0, 100)}...` : text;
}

function jsonSafe(_key: string, value: unknown): unknown {
  return typeof value === "bigint" ? value.toString() : value;
}

/** Maximum size of a request. Requests are typed commands, not bulk data. */
export const REQUEST_BYTES_MAX = 64 * 1024;
/** Maximum size of a response message, the same as in Corrosion. */
export const RESPONSE_BYTES_MAX = 100 * 1024 * 1024;
/**
 * Maximum number of hostnames per response. More would block the edge's event loop for too long.
 */
const ROUTES_MAX = 1_000;

const LENGTH_BYTES = 4;
const UTF8 = new TextDecoder("utf-8", { fatal: true });
const NO_ENTRY: readonly [string, unknown] = ["", undefined];
const UNIT_REQUESTS: ReadonlyMap<string, AdminRequest> = new Map([
  ["Ping", { kind: "ping" }],
  ["Status", { kind: "status" }],
  ["EnableCollection", { kind: "enableCollection" }],
  ["Reload", { kind: "reload" }],
  ["ReloadDicts", { kind: "reloadDicts" }],
]);
