/**
 * Removes obsolete guards and versions periodically, and reports the apps that concurrent writes have left
 * unsettled. Guards and versions are rows of `apps`, so it sweeps soon after a change of that table, and
 * otherwise rarely.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { clearCondition, listCondition, setCondition } from "#model/conditions/conditions.ts";
import { appOfVersionRow } from "#model/rows/access-versions.ts";
import { appOfRow } from "#model/rows/app-rows.ts";
import { idToGuard } from "#model/rows/route-guards.ts";
import { accessNamesOf, accessSettingsOf } from "#model/settings/access-settings.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { CHANGED_APPS_MAX, type ContestedApp } from "#replica/store/access/access-sweep.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { resolveUnsettled } from "./access-checks.ts";
import type { ObjectBackend } from "./object-backend.ts";

interface GuardSweeperOptions {
  readonly backend: Pick<ObjectBackend, "act">;
  readonly store: Pick<StoreClient, "readContestedApps">;
  /** The value of `proxy.app_defaults`. */
  readonly defaults?: AppSettings;
  /** Called after each sweep with each app that is contested. */
  readonly onContested?: (appId: string) => void;
  readonly log: Logger;
}

interface Finding {
  readonly app: string;
  readonly code: "access-rule-conflict" | "access-rule-overruled";
  readonly text: string;
}

export class GuardSweeper {
  readonly #options: GuardSweeperOptions;
  readonly #task: PeriodicTask;
  readonly #changedApps = new Set<string>();
  /** Number of periods until the next sweep, unless an app changes. */
  #periodsLeft = 0;
  /** The findings of the last sweep, by the JSON of their app, because comparing rules can be slow. */
  #findings: ReadonlyMap<string, Finding | null> = new Map();
  #reported: readonly Finding[] = [];

  constructor(options: GuardSweeperOptions) {
    this.#options = options;
    // The store reports its own failures, and a later sweep finds the same guards.
    const logFailure = (error: unknown) =>
      options.log.debug?.("guards-not-swept", errorText(error));
    this.#task = every(GUARD_SWEEP_MS, () => this.#sweep(), logFailure);
  }

  /** Receives the IDs of the rows of `apps` that have changed. */
  rowsChanged(ids: readonly string[]): void {
    for (const id of ids) {
      if (this.#changedApps.size > CHANGED_APPS_MAX) return;
      const app = appOfVersionRow(id) ?? idToGuard(id)?.appId ?? appOfRow(id);
      if (app !== null) this.#changedApps.add(app);
    }
  }

  stop(): void {
    this.#task.stop();
  }

  async #sweep(): Promise<void> {
    const { backend, store } = this.#options;
    const changedApps = [...this.#changedApps];
    if (--this.#periodsLeft > 0 && changedApps.length === 0) return;
    this.#changedApps.clear();
    try {
      const { existed: hasWork } = await backend.act({ kind: "sweepGuards", changedApps });
      const contested = await store.readContestedApps();
      for (const { app } of contested) this.#options.onContested?.(app);
      this.#report(await this.#examine(contested));
      this.#periodsLeft = hasWork ? 0 : AUDIT_PERIODS;
    } catch (error) {
      for (const app of changedApps) this.#changedApps.add(app);
      throw error;
    }
  }

  async #examine(apps: readonly ContestedApp[]): Promise<Finding[]> {
    const findings = new Map<string, Finding | null>();
    for (const app of apps) {
      const key = JSON.stringify(app);
      const known = this.#findings.get(key);
      findings.set(key, known === undefined ? await describe(app, this.#options.defaults) : known);
    }
    this.#findings = findings;
    return [...findings.values()].filter((one) => one !== null);
  }

  #report(findings: readonly Finding[]): void {
    const { log } = this.#options;
    // The status shows only the oldest instances of a condition, so the first one names the others.
    const [first, ...others] = findings.filter(({ code }) => code === "access-rule-conflict");
    const more =
      others.length > 0 ? `; also closed: ${others.map(({ app }) => app).join(", ")}` : "";
    for (const { app, code } of this.#reported)
      if (!findings.some((one) => one.app === app && one.code === code))
        clearCondition(log, code, app);
    for (const { app, code, text } of findings) {
      if (code === "access-rule-conflict")
        setCondition(log, code, app === first?.app ? text + more : text, { app });
      else if (listCondition(log, code, text, { app }))
        log.warn?.("access-rule-overruled", text, { app });
    }
    this.#reported = findings;
  }
}

/** Returns null if the app's column applies. */
async function describe(
  { app, owner, unsettled, droppedRules }: ContestedApp,
  defaults: AppSettings | undefined,
): Promise<Finding | null> {
  const resolution = unsettled && (await resolveUnsettled(unsettled, { appId: app, defaults }));
  const isClosed = droppedRules.length > 0 || Boolean(resolution?.closed);
  if (!isClosed && resolution?.isOverruled !== true) return null;
  const rivals = [accessSettingsOf(unsettled?.column), ...(resolution?.binding ?? [])];
  const rules = [...new Set([...droppedRules, ...findDifferences(rivals)])].toSorted();
  const names = rules.join(" and ");
  if (!isClosed) {
    const text =
      `hosts have changed the app ${app} concurrently, so edges apply another ${names} than its row has;` +
      ` check it with "patina apps show ${app}", and publish it again${owner && ` on ${owner}`}`;
    return { app, code: "access-rule-overruled", text };
  }
  const text =
    owner === ""
      ? `the app ${app} is closed, because it was deleted by SQL or by a host that had not seen its ${names};` +
        " publish the app again, or remove its hostnames and machines"
      : `the app ${app} is closed, because concurrent writes disagree about its ${names}; on ${owner}, run` +
        ` "patina apps set ${app} ${rules.map((rule) => `${rule}=...`).join(" ")}" to protect it,` +
        ` or "patina apps unset ${app} ${rules.join(" ")}" to confirm the removal`;
  return { app, code: "access-rule-conflict", text };
}

/** Returns the names of the access settings that have different values in these columns. */
function findDifferences(columns: readonly string[]): string[] {
  const all = columns.map(parseObject);
  return [...new Set(columns.flatMap(accessNamesOf))].filter(
    (name) => new Set(all.map((settings) => JSON.stringify(settings?.[name]))).size > 1,
  );
}

/** An obsolete guard closes its app, so the interval is short. */
export const GUARD_SWEEP_MS = 1_000;
/** Number of periods between the sweeps that only delete rows without an effect. */
const AUDIT_PERIODS = 5;
