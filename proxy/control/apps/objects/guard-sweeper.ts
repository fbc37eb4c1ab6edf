/**
 * Removes obsolete route guards periodically, and reports the access rules that apps have lost. While no guard
 * exists, it sleeps until the table `apps` changes, because guards are rows of that table.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { clearCondition, listCondition, setCondition } from "#model/conditions/conditions.ts";
import type { LostRule } from "#model/rows/lost-rules.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { ObjectBackend } from "./object-backend.ts";

interface GuardSweeperOptions {
  readonly backend: Pick<ObjectBackend, "act" | "readLostRules">;
  /** Signals commits that change `apps`. The sweeper closes it. */
  readonly appCommits: Awaited<ReturnType<StoreClient["watchCommits"]>>;
  readonly log: Logger;
}

export class GuardSweeper {
  readonly #options: GuardSweeperOptions;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;
  /** The apps that the last sweep has reported as closed, and as open without a rule. */
  #closed: ReadonlySet<string> = new Set();
  #open: ReadonlySet<string> = new Set();

  constructor(options: GuardSweeperOptions) {
    this.#options = options;
    options.appCommits.port.on("message", () => this.#schedule());
    this.#schedule();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#options.appCommits.port.close();
  }

  #schedule(): void {
    if (!this.#isStopped) this.#timer ??= setTimeout(() => void this.#sweep(), GUARD_SWEEP_MS);
  }

  async #sweep(): Promise<void> {
    const { backend, appCommits, log } = this.#options;
    let mayHaveGuards = true;
    Atomics.exchange(appCommits.isNotified, 0, 0);
    try {
      ({ existed: mayHaveGuards } = await backend.act({ kind: "sweepGuards" }));
      this.#report(await backend.readLostRules());
    } catch (error) {
      // The store reports its own failures, and a later sweep finds the same guards.
      log.debug?.("guards-not-swept", errorText(error));
    }
    this.#timer = undefined;
    if (mayHaveGuards || Atomics.load(appCommits.isNotified, 0) === 1) this.#schedule();
  }

  #report(lostRules: readonly LostRule[]): void {
    const { log } = this.#options;
    const current = new Set(lostRules.flatMap(({ app, isClosed }) => (isClosed ? app : [])));
    const closed = new Set([...this.#closed, ...current].filter((app) => current.has(app)));
    // The status shows only the oldest instances of a condition, so the first one names the others.
    const [first, ...others] = closed;
    const more = others.length > 0 ? `; also closed: ${others.join(", ")}` : "";
    const open = new Set<string>();
    for (const [app, all] of Map.groupBy(lostRules, (one) => one.app)) {
      const isClosed = all.some((one) => one.isClosed);
      const rules = [...new Set(all.map(({ rule }) => rule))].toSorted();
      const text = describeLoss({ app, rules, owner: all[0]?.owner ?? "", isClosed });
      if (!isClosed) open.add(app);
      if (isClosed)
        setCondition(log, "access-rule-conflict", app === first ? text + more : text, { app });
      else listCondition(log, "access-rule-removed", text, { app });
      if (!isClosed && !this.#open.has(app)) log.warn?.("access-rule-removed", text, { app });
    }
    for (const app of this.#closed.difference(closed))
      clearCondition(log, "access-rule-conflict", app);
    for (const app of this.#open.difference(open)) clearCondition(log, "access-rule-removed", app);
    this.#closed = closed;
    this.#open = open;
  }
}

function describeLoss(
  loss: Omit<LostRule, "rule" | "isLocal"> & { readonly rules: readonly string[] },
): string {
  const { app, rules, owner, isClosed } = loss;
  const names = rules.join(" and ");
  if (owner === "")
    return `the app ${app} was deleted by a host that had not seen its ${names}; publish the app again, or remove its hostnames and machines`;
  const state = isClosed
    ? `the app ${app} is closed, because a concurrent write has dropped its ${names}`
    : `the app ${app} is served without its ${names}, which SQL, an older host or a concurrent write has removed`;
  const values = rules.map((rule) => `${rule}=...`).join(" ");
  return (
    `${state}; on ${owner}, run "patina apps set ${app} ${values}" to protect it,` +
    ` or "patina apps unset ${app} ${rules.join(" ")}" to confirm the removal`
  );
}

/** An obsolete guard closes its app, so the interval is short. */
export const GUARD_SWEEP_MS = 1_000;
