/**
 * Rolls back the deploys whose drain a restart has interrupted, if their new machines fail. Their clients are
 * gone and were told to keep the old process running, so a deploy that does not fail waits to be repeated.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { type Deploy, type DeployHost, listOwnMachines, runDeploy } from "./deploy.ts";
import { findExit, findFailingCheck, findStoredProblem, type Machine } from "./machine-health.ts";

interface WatchOptions {
  readonly host: DeployHost;
  /** Returns null while another deploy of the app is in progress. */
  readonly tryLock: (app: string) => Disposable | null;
  readonly log: Logger;
}

/** Watches the successors of the cordoned machines `ids`. Never rejects. */
export async function watchInterruptedDeploys(
  ids: readonly string[],
  options: WatchOptions,
): Promise<void> {
  const { host, log } = options;
  const watched = new Set(ids);
  const untilMs = performance.now() + WATCH_MS;
  while (watched.size > 0 && performance.now() < untilMs) {
    await sleep(PAUSE_MS, null, { ref: false });
    for (const id of watched) {
      if (host.stopping.aborted) return;
      try {
        if (!(await review(id, options))) watched.delete(id);
      } catch (error) {
        const text = `the interrupted deploy that replaces ${id} has failed: ${errorText(error)}`;
        if (!host.stopping.aborted) log.warn?.("deploy-failed", text, { machine: id });
        watched.delete(id);
      }
    }
  }
}

/** Returns false once a machine needs no more watching. Rejects with the outcome of a rollback. */
async function review(id: string, { host, tryLock }: WatchOptions): Promise<boolean> {
  const { publisher, stopping } = host;
  const { backend, cordons } = publisher;
  const stored = await backend.get("machines", id);
  const record = cordons.ofHandover(id);
  if (!record || stored?.cordonedAtMs === undefined) return false;
  if (Date.now() - stored.cordonedAtMs > CORDON_AGE_MAX_MS) return false;
  const deploy: Deploy = {
    ...host,
    ...LIMITS,
    app: stored.appId,
    backend,
    grant: null,
    interruption: stopping,
    send: () => undefined,
  };
  const own = await listOwnMachines(deploy);
  const next = own.filter((one) => record.successors.includes(one.id));
  const old = own.filter((one) => cordons.ofHandover(one.id)?.order === record.order);
  const isSuperseded = next.some(({ cordonedAtMs }) => cordonedAtMs !== undefined);
  if (next.length === 0 || isSuperseded) return false;
  const problems = await Promise.all(next.map((one) => findProblem(one, old, host)));
  if (problems.every((problem) => problem === null)) return true;
  using lock = tryLock(deploy.app);
  if (lock === null || cordons.ofHandover(id) !== record) return true;
  await runDeploy(deploy, {
    next: next.map((machine) => ({ machine, isNew: false, isAdmitted: true })),
    old,
    services: next.flatMap(({ services }) => services.map(({ name }) => name)),
  });
  return false;
}

async function findProblem(machine: Machine, previous: readonly Machine[], host: DeployHost) {
  return (
    findStoredProblem(machine) ??
    (await findExit(host.probes, machine)) ??
    (await findFailingCheck(machine, { ...host, previous, signal: host.stopping }))
  );
}

/** Equals the longest drain. */
const WATCH_MS = 600_000;
/** An older cordon is from a deploy whose drain had ended long before the restart. */
const CORDON_AGE_MAX_MS = 3 * WATCH_MS;
const PAUSE_MS = 1_000;
/** The start covers the time for which a busy server may fail its checks. */
const LIMITS = { startMs: 30_000, drainMs: 1_000 };
