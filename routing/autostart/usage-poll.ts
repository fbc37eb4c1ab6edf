/**
 * Tracks one round of a worker host's poll, which asks the edges whether they are using a machine,
 * and aggregates their responses.
 */
import type { ActorId } from "#replica/types.ts";
import type { MachineUsage } from "./autostart-message.ts";

interface UsagePollOptions {
  readonly round: number;
  readonly untilMs: number;
  /**
   * If not null, only responses from edges that have applied the row with this `updated_at` are
   * accepted.
   */
  readonly withdrawnAt: number | null;
  /**
   * The single edge to poll in order to learn the app's settings. If undefined, all edges are
   * polled.
   */
  readonly sample: ActorId | undefined;
}

export class UsagePoll {
  readonly options: UsagePollOptions;
  /**
   * This field and the next three aggregate the responses so far, each keeping the value least
   * favourable to a stop.
   */
  isEnabled = true;
  isNeeded = false;
  stopAfterMs = 0;
  idleMs = Infinity;
  readonly #answered = new Set<ActorId>();

  constructor(options: UsagePollOptions) {
    this.options = options;
  }

  add(edge: ActorId, usage: MachineUsage & { readonly round: number }): void {
    const { round, withdrawnAt } = this.options;
    if (usage.round !== round || usage.stopAfterMs < 0) return;
    if (withdrawnAt !== null && usage.withdrawnAt !== withdrawnAt) return;
    this.#answered.add(edge);
    this.isEnabled &&= usage.stopAfterMs > 0;
    this.isNeeded ||= usage.isNeeded;
    this.stopAfterMs = Math.max(this.stopAfterMs, usage.stopAfterMs);
    this.idleMs = Math.min(this.idleMs, usage.idleMs);
  }

  /**
   * Returns the edges that have not responded. Pass the current list, because an edge that joins
   * during the round must also respond.
   */
  missing(edges: readonly ActorId[]): ActorId[] {
    const { sample } = this.options;
    return (sample === undefined ? edges : [sample]).filter((edge) => !this.#answered.has(edge));
  }

  isComplete(edges: readonly ActorId[]): boolean {
    return this.#answered.size > 0 && this.missing(edges).length === 0;
  }
}
