/** Records the attempts to obtain a hostname's next certificate, and the waits that they have caused. */
import type { Block } from "./ca-blocks.ts";
import type { FailureOrigin } from "./types.ts";

/** Each new certificate starts a new instance. All times are monotonic. */
export class Attempts {
  /** Earliest time of the next attempt. */
  retryAtMs = 0;
  /** Time of the next lookup during a backoff. */
  watchAtMs = 0;
  /** Time at which to query the candidates that rank above this edge, or null if no query is planned. */
  takeoverAtMs: number | null = null;
  /** The start of each kind of trouble, on which its delay depends. Several can overlap. */
  readonly sinceMs: Record<Trouble, number | null> = { dns: null, failure: null, outage: null };
  failureOrigin: FailureOrigin | null = null;
  failedValidations = 0;
  /** The last failure at each CA that concerns only this hostname. */
  #blocks: (Block | undefined)[] = [];
  /** For each CA that has a resumable order, the time of that order's first failure. */
  readonly #interruptedAtMs: (number | undefined)[] = [];

  get isWaitingForDns(): boolean {
    return this.sinceMs.dns !== null;
  }

  /** True if an order has failed for another reason than an outage. */
  get isFailing(): boolean {
    return this.sinceMs.failure !== null;
  }

  /** True if an order has failed for any reason. */
  get hasFailed(): boolean {
    return this.isFailing || this.sinceMs.outage !== null;
  }

  block(ca: number, block: Block): void {
    this.#blocks[ca] = block;
  }

  activeBlock(ca: number, nowMs: number): Block | null {
    const block = this.#blocks[ca];
    return block && block.untilMs > nowMs ? block : null;
  }

  /** Ends the edge's own backoff, but not a wait that the CA has requested. */
  endBackoff(): void {
    this.retryAtMs = 0;
    this.#blocks = this.#blocks.map((block) => (block?.failure.retryAfterMs ? block : undefined));
  }

  /** Records whether the order that has just finished at a CA can be resumed. */
  setResumable(ca: number, isResumable: boolean, nowMs: number): void {
    this.#interruptedAtMs[ca] = isResumable ? (this.#interruptedAtMs[ca] ?? nowMs) : undefined;
  }

  isResumable(ca: number): boolean {
    return this.#interruptedAtMs[ca] !== undefined;
  }

  /** Returns whether any resumable order first failed less than `limitMs` ago. */
  wasInterruptedWithin(limitMs: number, nowMs: number): boolean {
    return this.#interruptedAtMs.some((atMs) => atMs !== undefined && nowMs < atMs + limitMs);
  }
}

/** `dns`: the records do not allow a validation. `outage`: the CA or the platform fails. `failure`: any other failed order. */
type Trouble = "dns" | "failure" | "outage";
