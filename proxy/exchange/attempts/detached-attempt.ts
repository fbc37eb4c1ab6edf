/**
 * The attempt of a hedged request that the exchange is not relaying. While its response is wanted, it
 * buffers the head and offers it to the exchange. Otherwise it runs until the first byte of the body, so
 * that load balancing learns the machine's latency, and it may outlive the request.
 */
import { DONE, MORE } from "../../http/core/header-lines.ts";
import { METHOD } from "../../http/core/methods.ts";
import { ResponseHead } from "../../http/core/response-head.ts";
import { GATEWAY_HEAD_LIMITS } from "../../http/gateway-limits.ts";
import { afterEmptyLines, readResponseHead } from "../../http/read-response-head.ts";
import { GrowingBuffer } from "../../sockets/growing-buffer.ts";
import type { AttemptOutcome } from "../../upstream/types.ts";
import type { UpstreamLink, UpstreamOwner } from "../../upstream/upstream-link.ts";
import type { ConnectionOfEngine, EngineParts } from "../engine-parts.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import { RequestRecord } from "../request/request-record.ts";
import type { AttemptResult } from "../types.ts";
import { AttemptEvidence } from "./attempt-evidence.ts";

/** The events that matter to the request. They stop after `dismiss` or `attach`. */
export interface DetachedListener {
  /** A response head with a status below 500 has arrived. */
  responded(): void;
  failed(result: AttemptResult, status: number): void;
}

export class DetachedAttempt implements UpstreamOwner, ConnectionOfEngine {
  readonly appId: string;
  /** No client waits for this object, so a drain that ends it has aborted nothing. */
  readonly isLingering = true;
  deadlineMs: number;
  slot = -1;
  readonly #timeoutAtMs: number;
  readonly #parts: EngineParts;
  readonly #meter: ExchangeContext["meter"];
  readonly #link: UpstreamLink;
  /** A copy of the fields that describe the attempt, because the exchange's record is reused. */
  readonly #record: RequestRecord;
  readonly #evidence: AttemptEvidence;
  readonly #received = new GrowingBuffer();
  readonly #head = new ResponseHead(GATEWAY_HEAD_LIMITS);
  #listener: DetachedListener | null;
  #interimCount = 0;

  /** Takes over a link on which the request has been sent, and on which nothing has been received. */
  constructor(
    { parts, record, meter }: ExchangeContext,
    link: UpstreamLink,
    evidence: AttemptEvidence,
    listener: DetachedListener | null,
  ) {
    const { policy, methodId, startedAtMs } = record;
    this.appId = record.upstreamApp;
    this.#parts = parts;
    this.#meter = meter;
    this.#link = link;
    this.#listener = listener;
    this.#record = Object.assign(new RequestRecord(policy), { methodId, startedAtMs });
    copyAttempt(record, this.#record);
    this.#evidence = new AttemptEvidence(parts.settings.router, this.#record, { isComplete: true });
    this.#evidence.takeOver(evidence);
    // A routing rule's shorter timeout must not count against the machine.
    const limitMs = Math.max(policy.responseHeadMs, policy.original?.responseHeadMs ?? 0);
    this.deadlineMs = this.#timeoutAtMs = parts.deadlines.nowMs + limitMs;
    parts.deadlines.add(this);
    link.owner = this;
    if (listener === null) this.#limitWait();
  }

  get isAwaitingResponse(): boolean {
    return this.#record.status === 0;
  }

  /** Returns the attempt to the exchange. The caller relays `received`, and becomes the link's owner. */
  attach(
    record: RequestRecord,
    evidence: AttemptEvidence,
  ): { readonly link: UpstreamLink; readonly received: Buffer } {
    this.#parts.deadlines.remove(this);
    copyAttempt(this.#record, record);
    evidence.takeOver(this.#evidence);
    return { link: this.#link, received: this.#received.bytes };
  }

  /** Notes that the request does not need this attempt's response. */
  dismiss(): void {
    this.#listener = null;
    if (this.#parts.isDraining) this.destroy();
    else this.#limitWait();
  }

  /** An attempt that hangs counts as load, and would keep its machine from getting the next retest. */
  #limitWait(): void {
    this.deadlineMs = Math.min(this.deadlineMs, this.#parts.deadlines.nowMs + UNWANTED_MS_MAX);
  }

  upstreamBytes(bytes: Buffer, start: number, end: number): void {
    if (!this.isAwaitingResponse) {
      this.#evidence.receivedBody();
      return this.#end("answered", "answered");
    }
    const window = { bytes: this.#received.append(bytes, start, end).bytes, start: 0, end: 0 };
    window.end = window.bytes.length;
    window.start = afterEmptyLines(window.bytes, 0, window.end);
    const verdict = readResponseHead(this.#head, window);
    if (verdict === MORE && window.end <= GATEWAY_HEAD_LIMITS.headBytesMax) return;
    if (verdict !== DONE || this.#head.status === 101) return this.#end("failed", "bad-response");
    const rest = window.bytes.subarray(window.start + this.#head.length, window.end);
    if (this.#head.status >= 200) return this.#responded(rest.length > 0);
    // Interim responses are only hints, and are dropped.
    this.#received.skip(this.#received.length);
    this.#head.reset();
    if (++this.#interimCount > INTERIM_MAX) this.#end("aborted", "bad-response");
    else if (rest.length > 0) this.upstreamBytes(rest, 0, rest.length);
  }

  upstreamEnded(): void {
    if (this.isAwaitingResponse) this.#end("failed", "reset-before-response");
    else this.#end("aborted", "aborted");
  }

  upstreamClosed(): void {
    this.upstreamEnded();
  }

  upstreamConnected(): void {
    // The link was connected before it was detached.
  }

  upstreamDrained(): void {
    // The request has no body.
  }

  onDeadline(nowMs: number): void {
    if (this.isAwaitingResponse && nowMs >= this.#timeoutAtMs) this.#end("failed", "timeout");
    else this.#end("aborted", "aborted");
  }

  drain(): void {
    if (this.#listener === null) this.destroy();
  }

  destroy(): void {
    this.#evidence.discard();
    this.#end("aborted", "aborted");
  }

  #responded(hasBodyBytes: boolean): void {
    const { status, isBodiless, framing } = this.#head;
    if (status < 500 && this.#listener !== null) return this.#listener.responded();
    this.#record.status = status;
    this.#record.firstByteMs = this.#record.elapsedMs();
    const isEmpty =
      isBodiless || framing.contentLength === 0 || this.#record.methodId === METHOD.head;
    if (status >= 500 || hasBodyBytes || isEmpty) this.#end("answered", "answered");
    else this.#evidence.open(false);
  }

  #end(outcome: AttemptOutcome, result: AttemptResult): void {
    if (this.slot < 0) return;
    const { deadlines, queue, settings } = this.#parts;
    const { upstream } = this.#link;
    const { status } = this.#record;
    deadlines.remove(this);
    this.#link.destroy();
    this.#evidence.end(outcome, result, false);
    settings.router.finished(upstream, outcome);
    this.#meter?.countAttempt(upstream, outcome === "failed" || status >= 500);
    settings.observer.upstreamAttempt(upstream, result);
    this.#listener?.failed(result, status);
    queue.freed();
  }
}

function copyAttempt(from: RequestRecord, to: RequestRecord): void {
  to.upstream = from.upstream;
  to.upstreamApp = from.upstreamApp;
  to.pickReason = from.pickReason;
  to.wasReused = from.wasReused;
}

const INTERIM_MAX = 16;
/** The longest interval between two retests. */
const UNWANTED_MS_MAX = 10_000;
