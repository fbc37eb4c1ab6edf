/** Reports to the router what each attempt reveals about its machine's speed and health. */
import { createAttemptFacts, type Evidence, setResponseKind } from "#routing/pick/attempt-facts.ts";
import { isPinned, NO_STEERING } from "#routing/pick/steering.ts";
import { variantOf } from "#routing/table/cells/endpoint-cells.ts";
import type { AttemptOutcome, Router, Upstream } from "../../upstream/types.ts";
import type { RequestRecord } from "../request/request-record.ts";
import type { AttemptResult } from "../types.ts";

/** There is one instance per exchange. Times are in milliseconds since the request began. */
export class AttemptEvidence {
  readonly #router: Router;
  readonly #record: RequestRecord;
  readonly #body: { readonly isComplete: boolean };
  readonly #facts = createAttemptFacts();
  /** The time of the latest write to the machine. Latency starts here, and so excludes a slow upload. */
  #sentAtMs = 0;
  #awaitsBody = false;
  #isDiscarded = false;

  constructor(router: Router, record: RequestRecord, body: { readonly isComplete: boolean }) {
    this.#router = router;
    this.#record = record;
    this.#body = body;
  }

  start(upstream: Upstream, atMs: number): void {
    const { route, head, methodEnd, steering, pickReason, endpoint } = this.#record;
    const facts = this.#facts;
    facts.host = route;
    facts.endpoint = endpoint;
    facts.isPinned = pickReason === "bound" || (steering !== NO_STEERING && isPinned(steering));
    if (facts.isPinned) facts.visitorAddress = this.#record.visitorAddress;
    this.#sentAtMs = atMs;
    this.#isDiscarded = false;
    this.#record.grpcStatus = 0;
    this.#router.recordStart(upstream, facts);
    facts.variant = facts.needsVariant ? variantOf(head, methodEnd) : 0;
  }

  /** If the attempt is a retest, the time after which it is late. Otherwise -1. */
  get hedgeAfterMs(): number {
    return this.#facts.hedgeAfterMs;
  }

  /** Continues the attempt that `other` has started, which has not received its response head. */
  takeOver(other: AttemptEvidence): void {
    Object.assign(this.#facts, other.#facts);
    this.#sentAtMs = other.#sentAtMs;
    this.#isDiscarded = false;
  }

  /** Restarts the latency's clock, after a connect or after the end of the request body. */
  sent(): void {
    this.#sentAtMs = this.#record.elapsedMs();
  }

  /** Notes that the attempt is ending before the edge has contacted the machine. */
  discard(): void {
    this.#isDiscarded = true;
  }

  /** Reports a response head that a stream or a tunnel follows. */
  open(hasBodyBytes: boolean, isEndless = false): void {
    this.#describeResponse();
    // A streaming server may send its head before the request waits in its queue.
    this.#awaitsBody = !hasBodyBytes && this.#facts.latencyMs >= 0;
    if (this.#awaitsBody) this.#facts.latencyMs = -1;
    this.#facts.open = this.#record.status === 101 ? "tunnel" : "stream";
    this.#facts.isEndless = isEndless;
    // The kernel accepts a TCP connection even if the app then resets it, so only its end is evidence.
    if (this.#record.isTcp) this.#facts.evidence = "none";
    this.#router.recordOpen(this.#record.upstream as Upstream, this.#facts);
  }

  /** Notes that bytes of a stream have arrived. */
  receivedBody(): void {
    if (this.#facts.open !== "stream") return;
    this.#facts.latencyMs = this.#awaitsBody ? this.#record.elapsedMs() - this.#sentAtMs : -1;
    this.#awaitsBody = false;
    this.#router.recordBody(this.#facts);
  }

  /**
   * Reports the end of the attempt, and returns its time. `hasLeftEarly` is true if the request has moved on
   * from a host that may only have paused.
   */
  end(outcome: AttemptOutcome, result: AttemptResult, hasLeftEarly: boolean): number {
    const record = this.#record;
    const facts = this.#facts;
    const hasEndedWithHead =
      outcome === "answered" && facts.open === "" && record.firstByteMs >= this.#sentAtMs;
    const endMs = hasEndedWithHead ? record.firstByteMs : record.elapsedMs();
    facts.endedAtMs = record.startedAtMs + endMs;
    this.#awaitsBody = false;
    facts.latencyMs = -1;
    // The close of a tunnel does not show that its machine still serves requests.
    if (outcome === "answered" && record.status === 101 && !record.isTcp) facts.evidence = "none";
    else if (outcome === "answered" || (result === "aborted" && record.status > 0))
      this.#describeResponse();
    else if (result === "aborted" && this.#body.isComplete && !this.#isDiscarded) {
      facts.evidence = "abandoned";
      facts.latencyMs = endMs - this.#sentAtMs;
    } else {
      const isFailure = outcome === "failed" && !hasLeftEarly && this.#blamesMachine(result);
      facts.evidence = isFailure ? "failure" : "none";
    }
    this.#router.recordEnd(record.upstream as Upstream, facts);
    facts.open = "";
    return endMs;
  }

  #describeResponse(): void {
    const { status, grpcStatus, firstByteMs } = this.#record;
    const isTimed = status >= 200 && this.#body.isComplete;
    this.#facts.evidence = grpcStatus === 0 ? evidenceOf(status) : "rejection";
    setResponseKind(this.#facts, status);
    if (status >= 500) this.#facts.variant ||= variantOf(this.#record.head, this.#record.methodEnd);
    this.#facts.latencyMs = isTimed ? firstByteMs - this.#sentAtMs : -1;
    if (grpcStatus === GRPC_UNAVAILABLE) this.#facts.evidence = "unavailable";
  }

  /** Connection failures are reported separately. */
  #blamesMachine(result: AttemptResult): boolean {
    switch (result) {
      case "reset-mid-response":
      case "bad-response":
        return true;
      case "reset-before-response":
        // A healthy machine may close an idle connection while a request is on its way.
        return !this.#record.wasReused;
      case "timeout":
        // After the response has begun, an event stream may pause on purpose.
        return this.#record.status === 0;
      default:
        return false;
    }
  }
}

/** Classifies an HTTP status. Any client can cause a 501 or 505, with an unusual method or version. */
export function evidenceOf(status: number): Evidence {
  if (status < 400) return "success";
  if (status < 500 || status === 501 || status === 505) return "rejection";
  return status === 503 ? "unavailable" : "failure";
}

const GRPC_UNAVAILABLE = 14;
