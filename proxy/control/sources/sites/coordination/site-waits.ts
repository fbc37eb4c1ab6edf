/** Keeps the waits of changed sites between the passes of the reconciler. A wait ends when a pass does not use it. */
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { EdgeWatch } from "../../../deploys/edge-watch.ts";
import { Handover } from "../../../deploys/handover.ts";
import type { SourceContext } from "../../source-policy.ts";

interface Wait {
  readonly stop: AbortController;
  readonly handover?: Handover;
  isFinished: boolean;
}

export class SiteWaits {
  /** Why each site's change is incomplete in the current pass, by the ID of its app. */
  reasons = new Map<string, () => string>();
  readonly #options: SourceContext;
  readonly #waits = new Map<string, Wait>();
  readonly #used = new Set<string>();

  constructor(options: SourceContext) {
    this.#options = options;
  }

  get size(): number {
    return this.#waits.size;
  }

  stop(): void {
    for (const { stop } of this.#waits.values()) stop.abort();
  }

  /** Call it before each pass. */
  sweep(): void {
    for (const [key, { stop }] of this.#waits)
      if (!this.#used.has(key) && this.#waits.delete(key)) stop.abort();
    this.#used.clear();
    this.reasons = new Map();
  }

  /**
   * Returns whether the live edges have applied what `hosts` had written when the wait began. `step` distinguishes
   * the waits of one app. Rejects if the store fails.
   */
  async hasReachedEdges(appId: string, step: string, hosts?: readonly string[]): Promise<boolean> {
    const { backend } = this.#options.publisher;
    const key = `${appId} ${step}`;
    const actors = hosts ? [] : [backend.actorId];
    for (const host of this.#waits.has(key) ? [] : new Set(hosts))
      actors.push((await backend.get("nodes", host))?.actorId.toLowerCase() ?? backend.actorId);
    const { isFinished } = this.#use(key, (stopping) => {
      const signal = AbortSignal.any([stopping, AbortSignal.timeout(CONFIRMATION_MS)]);
      const watches = actors.map((actor) => {
        const id = `${actor}:${backend.versions.head(actor)}`;
        return new EdgeWatch(backend, { id, goal: "applied" }, signal).finished;
      });
      return { finished: Promise.all(watches) };
    });
    if (!isFinished) this.wait(appId);
    return isFinished;
  }

  /** Returns the handover to a site's new machines, or null once they serve on the live edges or `startMs` has passed. */
  findHandover(
    appId: string,
    machines: readonly MachineDocument[],
    { startMs, previous }: { startMs: number; previous: readonly MachineDocument[] },
  ): Handover | null {
    const { publisher, probes } = this.#options;
    const { handover, isFinished } = this.#use(JSON.stringify([machines, startMs]), (stopping) => {
      const started = new Handover({
        publisher,
        probes,
        next: machines.map((machine) => ({ machine, isNew: true, isAdmitted: true })),
        old: [],
        previous,
        rules: {
          startMs,
          drainMs: 0,
          patienceMs: PATIENCE_MS,
          isUnattended: true,
          mayRollBack: false,
        },
        stopping,
      });
      return { handover: started, finished: started.finished };
    });
    if (isFinished || handover === undefined) return null;
    this.reasons.set(appId, () => handover.machine.reason ?? "the new backends are starting");
    return handover;
  }

  /** Records that an app's change needs another pass after the writes of this one. */
  wait(appId: string): void {
    this.reasons.set(appId, () => "the edges have not confirmed a step of the change");
  }

  #use(
    key: string,
    start: (stopping: AbortSignal) => { handover?: Handover; finished: Promise<unknown> },
  ): Wait {
    this.#used.add(key);
    return this.#waits.getOrInsertComputed(key, () => {
      const stop = new AbortController();
      const { finished, ...parts } = start(stop.signal);
      const wait = { ...parts, stop, isFinished: false };
      void finished.then(() => {
        wait.isFinished = true;
        if (!stop.signal.aborted) this.#options.onChange();
      });
      return wait;
    });
  }
}

/** Limits the time for which an isolated host or a stalled edge delays the next step. */
const CONFIRMATION_MS = 30_000;
/** Time after which one healthy backend is enough. */
const PATIENCE_MS = 60_000;
