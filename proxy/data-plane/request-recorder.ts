/**
 * Selects one data plane's slow and failed requests, and passes them to the API's `RequestStore`. The
 * rate is limited for each app and in total, so an outage costs almost no additional CPU time. Server errors
 * have a separate limit, because any client can cause a flood of the other requests.
 */
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import type { QueuedRequest, RecordedAttempt, RecordedRequest } from "./request-types.ts";
import { protocolOf } from "../access-log/core/access-line.ts";
import type { RequestRecord } from "../exchange/request/request-record.ts";

interface RequestRecorderOptions {
  readonly ring: SharedArrayBuffer;
  readonly slowMs: number;
  /** Returns the app of a hostname or route, or "". */
  readonly appOf: (host: string) => string;
}

export class RequestRecorder {
  readonly #options: RequestRecorderOptions;
  readonly #ring: RecordRing;
  readonly #serverErrors = new SampleWindow();
  readonly #others = new SampleWindow();

  constructor(options: RequestRecorderOptions) {
    this.#options = options;
    this.#ring = new RecordRing(options.ring);
  }

  add(record: RequestRecord): void {
    const { status, errorCode, firstByteMs, durationMs } = record;
    // Clients disconnect all the time, for example to end an event stream.
    const isFailed = status >= 500 || (errorCode !== "" && errorCode !== "CLIENT_GONE");
    if (isFailed) this.#record(record, "failed");
    else if ((firstByteMs < 0 ? durationMs : firstByteMs) >= this.#options.slowMs)
      this.#record(record, "slow");
  }

  #record(record: RequestRecord, kind: RecordedRequest["kind"]): void {
    const app =
      record.clientHeadLength === 0
        ? ""
        : this.#options.appOf(record.isTcp ? record.route : record.hostRoute);
    const isServerError = hasServerError(record, app);
    const group = `${isServerError ? "error" : kind} ${app}`;
    const window = isServerError ? this.#serverErrors : this.#others;
    if (!window.admit(group, record.startedAtMs + record.durationMs)) return;
    const request = {
      ...describeRequest(record, kind, app),
      ...(isServerError && { isServerError }),
    };
    const queued: QueuedRequest = { group, request };
    // The list is a sample, so a request that does not fit in the ring is omitted like any other.
    this.#ring.push(Buffer.from(JSON.stringify(queued)), isServerError ? 1 : OTHERS_RING_SHARE);
  }
}

/** Limits the requests that are recorded in one period, for each group and in total. */
class SampleWindow {
  readonly #countByGroup = new Map<string, number>();
  #count = 0;
  #windowEndMs = 0;

  admit(group: string, nowMs: number): boolean {
    if (nowMs >= this.#windowEndMs) {
      this.#windowEndMs = nowMs + WINDOW_MS;
      this.#countByGroup.clear();
      this.#count = 0;
    }
    const count = this.#countByGroup.get(group) ?? 0;
    const groupMax = this.#count < UNRESERVED_MAX ? PER_GROUP_MAX : PER_GROUP_RESERVED;
    if (count >= groupMax || this.#count >= PER_WINDOW_MAX) return false;
    this.#countByGroup.set(group, count + 1);
    this.#count += 1;
    return true;
  }
}

function hasServerError({ status, errorCode }: RequestRecord, app: string): boolean {
  // Any client can cause these 5xx responses, for example by scanning for hostnames.
  if (CLIENT_CODE.test(errorCode) && errorCode !== "CLIENT_GONE") return false;
  if (errorCode === "HTTPS_NOT_READY" && app === "") return false;
  return status >= 500 || (status < 400 && SERVER_CODE.test(errorCode));
}

function describeRequest(
  record: RequestRecord,
  kind: RecordedRequest["kind"],
  app: string,
): RecordedRequest {
  const { host, durationMs } = record;
  return {
    id: record.requestId,
    kind,
    time: new Date(Date.now() - durationMs).toISOString(),
    app: app || null,
    method: record.method.slice(0, METHOD_LENGTH_MAX),
    // The host of a rejected head can contain a password.
    host: /[@/?]/.test(host) ? "" : host.slice(0, TEXT_LENGTH_MAX),
    path: record.isTcp ? "" : record.path.slice(0, TEXT_LENGTH_MAX),
    protocol: protocolOf(record),
    status: record.status || null,
    error: record.errorCode || null,
    cause: record.cause || null,
    retrySkipped: record.retrySkipped || null,
    durationMs: rounded(durationMs),
    queueMs: rounded(record.queueMs),
    bytesIn: record.bytesIn,
    bytesOut: record.bytesOut,
    traceId: record.trace?.start.traceId ?? null,
    attempts: describeAttempts(record),
  };
}

function describeAttempts({ attemptLog, durationMs }: RequestRecord): RecordedAttempt[] {
  return attemptLog.all.map((attempt, index, all) => ({
    app: attempt.appId,
    machine: attempt.upstream.machineId,
    region: attempt.upstream.region,
    isGateway: attempt.upstream.isGateway,
    outcome: attempt.result,
    status: attempt.status || null,
    cause: attempt.cause || null,
    isReplay: attempt.reroutes > (all[index - 1]?.reroutes ?? 0),
    wasReused: attempt.wasReused,
    startMs: rounded(attempt.startMs),
    connectedMs: attempt.connectedMs < 0 ? null : rounded(attempt.connectedMs),
    firstByteMs: attempt.firstByteMs < 0 ? null : rounded(attempt.firstByteMs),
    endMs: rounded(attempt.endMs < 0 ? durationMs : attempt.endMs),
  }));
}

function rounded(ms: number): number {
  return Math.round(ms * 1000) / 1000;
}

/** Matches the errors of machines and routing, which have no 5xx status in a TCP connection or a response body. */
const SERVER_CODE = /^(?:UPSTREAM|ROUTE)_/;
const CLIENT_CODE = /^(?:CLIENT|REQUEST|FRAMING)_/;
/** The rest of the ring is reserved for server errors. */
const OTHERS_RING_SHARE = 0.5;
const WINDOW_MS = 5_000;
const PER_WINDOW_MAX = 300;
const PER_GROUP_MAX = 50;
/** After this many requests, the rest of a window is reserved for groups that have had almost none. */
const UNRESERVED_MAX = 200;
const PER_GROUP_RESERVED = 2;
const METHOD_LENGTH_MAX = 32;
const TEXT_LENGTH_MAX = 256;
