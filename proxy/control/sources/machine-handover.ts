/**
 * Decides when to remove a machine that its source has replaced with a newer machine of the same app
 * and service. The newer one receives no traffic until its name resolves, its checks pass and its rows
 * have reached the edges, so the old one keeps serving until then.
 */
import type { MachineDocument, StoredObject } from "../../../replica/store/write/objects.ts";
import { isSiteMachine } from "./sites/site-machines.ts";
import type { SourceName } from "./source-update.ts";

type Stored = StoredObject<"machines">;

interface HandoverOptions {
  readonly source: SourceName;
  /** Returns a machine as it is published, or null if it does not exist. */
  readonly read: (id: string) => Promise<Stored | null>;
  /** Returns why a machine whose checks pass cannot serve a service yet, or null. */
  readonly obstacleOf: (machine: Stored, service: string) => string | null;
  /** Returns a monotonic time in milliseconds. */
  readonly nowMs: () => number;
}

/** See `RetirementPlan`. */
interface PassFacts {
  readonly settled: ReadonlySet<string>;
  readonly switched: ReadonlySet<string>;
}

export interface KeptMachine {
  readonly appId: string;
  readonly state: "waiting" | "draining";
  readonly reason?: string | undefined;
}

export interface Handovers {
  /** The obsolete machines that must stay for now, by ID. */
  readonly kept: Map<string, KeptMachine>;
  /** The obsolete machines whose replacements have taken over. */
  readonly replaced: Set<string>;
  /** True if a machine has been waiting for its replacement for less than a minute. */
  isStarting: boolean;
  readonly problems: string[];
  /** The earliest time at which a kept machine can be removed without any other change, or Infinity. */
  dueMs: number;
}

/**
 * The state of the machines that take over a service.
 *
 * - `none`: there is no newer machine.
 * - `down`: no machine is ready.
 * - `partial`: a machine is ready, but a recently added one is not.
 * - `ready`: only recently added machines are ready, and the edges may not know them yet.
 * - `established`: an earlier machine is ready too.
 */
interface Successors {
  readonly state: "none" | "down" | "partial" | "ready" | "established";
  /** Names a machine that is not ready, and the cause. */
  readonly reason?: string | undefined;
}

interface Wait {
  readonly sinceMs: number;
  /** When the successors were first seen to be ready, or null if they are not. */
  readonly readyMs: number | null;
}

export class MachineHandover {
  readonly #options: HandoverOptions;
  /** The time at which this process first saw each machine's declaration. */
  #declaredAtMs = new Map<string, number>();
  #waits = new Map<string, Wait>();

  constructor(options: HandoverOptions) {
    this.#options = options;
  }

  /** Reviews the `obsolete` machines. Call it in every pass. Rejects if a machine cannot be read. */
  async review(
    wanted: readonly MachineDocument[],
    obsolete: readonly string[],
    { settled, switched }: PassFacts,
  ): Promise<Handovers> {
    const { source, read } = this.#options;
    const result: Handovers = {
      kept: new Map(),
      replaced: new Set(),
      isStarting: false,
      problems: [],
      dueMs: Infinity,
    };
    const policy = POLICIES[source];
    if (policy === null) return result;
    const nowMs = this.#options.nowMs();
    const before = this.#declaredAtMs;
    this.#declaredAtMs = new Map();
    // A machine that was already obsolete at startup is older than all others.
    for (const id of obsolete) this.#declaredAtMs.set(id, before.get(id) ?? -Infinity);
    for (const { id } of wanted) this.#declaredAtMs.set(id, before.get(id) ?? nowMs);
    const waits = new Map<string, Wait>();
    let statesOf: ((old: Stored) => Promise<Successors[]>) | undefined;
    for (const id of obsolete) {
      const old = await read(id);
      if (old === null) continue;
      const successors = await (statesOf ??= this.#createLookup(wanted, settled, nowMs))(old);
      const states = successors.map(({ state }) => state);
      const isWaiting =
        states.includes("down") || (policy.waitsForAll && states.includes("partial"));
      const wait = this.#waits.get(id);
      const isSettling = states.some((one) => (wait ? one !== "none" : one === "ready"));
      const sinceMs = wait?.sinceMs ?? nowMs;
      const readyMs = isWaiting ? null : (wait?.readyMs ?? nowMs);
      // The wait is retained after it has expired, so that a failed removal does not restart it.
      if (isWaiting || isSettling) waits.set(id, { sinceMs, readyMs });
      // While two origins serve together, one of them receives the other's `Host`.
      const settleMs = isSettling && !switched.has(old.appId) ? REPLICATION_MS : 0;
      const dueMs = (readyMs ?? Infinity) + settleMs;
      if (nowMs >= Math.min(dueMs, sinceMs + policy.waitMaxMs)) {
        if (states.some((one) => one !== "none")) result.replaced.add(id);
        continue;
      }
      const reason = successors.find((one) => one.reason !== undefined)?.reason;
      result.kept.set(id, { appId: old.appId, state: "waiting", reason });
      result.dueMs = Math.min(result.dueMs, dueMs);
      result.isStarting ||= isWaiting && nowMs - sinceMs < STARTUP_MS;
      if (states.includes("down") && nowMs - sinceMs >= REPORT_MS) {
        result.problems.push(
          `machines/${id} is not removed, because its replacement ${reason}; start or correct the` +
            " replacement, or cordon the old machine to stop its traffic",
        );
      }
    }
    this.#waits = waits;
    return result;
  }

  /** Treats a machine as new when it is declared again. */
  forget(id: string): void {
    this.#declaredAtMs.delete(id);
  }

  /** Returns a function that finds the successors of each service that a machine still serves. */
  #createLookup(wanted: readonly MachineDocument[], settled: ReadonlySet<string>, nowMs: number) {
    const all = wanted.flatMap((machine) => machine.services.map((one) => ({ ...one, machine })));
    const byAddress = Map.groupBy(all, ({ address }) => address);
    const byService = Map.groupBy(
      all.filter(({ machine }) => machine.state === "started"),
      ({ machine, name }) => `${machine.appId}/${name}`,
    );
    const cache = new Map<string, Promise<Successors>>();
    return async (old: Stored): Promise<Successors[]> => {
      // The old machine's requests must not reach another app that now has its address.
      const isSite = isSiteMachine({ kind: "machines", id: old.id });
      // Several sites often have the same backend, and are edited one at a time.
      const isTakenBy = ({ id, appId }: MachineDocument): boolean =>
        appId !== old.appId && !(isSite && settled.has(id));
      const isReused = old.services.some(({ address }) =>
        byAddress.get(address)?.some(({ machine }) => isTakenBy(machine)),
      );
      if (isReused) return [];
      const oldMs = this.#declaredAtMs.get(old.id) ?? -Infinity;
      const served = old.services.filter(({ name }) => isServing(old, name));
      return Promise.all(
        served.map(({ name }) => {
          const key = `${old.appId}/${name}`;
          const ids = (): string[] => (byService.get(key) ?? []).map(({ machine }) => machine.id);
          const service = { appId: old.appId, name, oldMs, nowMs };
          return cache.getOrInsertComputed(`${key} ${oldMs}`, () => this.#classify(ids(), service));
        }),
      );
    };
  }

  async #classify(
    ids: readonly string[],
    { appId, name, oldMs, nowMs }: { appId: string; name: string; oldMs: number; nowMs: number },
  ): Promise<Successors> {
    const declaredAt = (id: string): number => this.#declaredAtMs.get(id) ?? nowMs;
    if (!ids.some((id) => declaredAt(id) > oldMs)) return { state: "none" };
    const isRecent = (id: string): boolean => declaredAt(id) > Math.max(oldMs, nowMs - STARTUP_MS);
    const reasonOf = async (id: string): Promise<string | null> => {
      const stored = await this.#options.read(id);
      if (stored?.appId !== appId) return `${id} is not published`;
      if (stored.cordonedAtMs !== undefined) return `${id} is cordoned`;
      const obstacle = isServing(stored, name)
        ? this.#options.obstacleOf(stored, name)
        : "is not healthy";
      return obstacle && `${id} ${obstacle}`;
    };
    const { recent = [], earlier = [] } = Object.groupBy(ids, (id) =>
      isRecent(id) ? "recent" : "earlier",
    );
    const reasons: (string | null)[] = [];
    for (const id of recent) reasons.push(await reasonOf(id));
    const reason = reasons.find((one) => one !== null);
    for (const id of earlier) {
      reasons.push(await reasonOf(id));
      if (reasons.at(-1) === null) return { state: reason ? "partial" : "established", reason };
    }
    if (!reasons.includes(null)) return { state: "down", reason: reasons[0] ?? undefined };
    return { state: reason ? "partial" : "ready", reason };
  }
}

export function isServing(
  { state, cordonedAtMs, services, checks }: Stored,
  name: string,
): boolean {
  const isUp = state === "started" && cordonedAtMs === undefined;
  const isFailing = checks.some(
    ({ service, status }) => status === "critical" && (service === name || service === ""),
  );
  return isUp && !isFailing && services.some((service) => service.name === name);
}

/** Time that a new machine is given to become healthy, which equals its period of frequent checks. */
const STARTUP_MS = 60_000;
/** Time after which a machine without a ready replacement is reported. */
const REPORT_MS = 30_000;
/** Time for a new machine to reach the edges. A removal is urgent, and could otherwise arrive first. */
export const REPLICATION_MS = 1_000;
/**
 * A file does not show whether the old server still runs. A service that has left Consul is about to
 * stop, and its port may be reassigned, so it stays only briefly and as a last resort. A container's
 * machine is obsolete only after the container has stopped.
 */
const POLICIES: Readonly<Record<SourceName, { waitsForAll: boolean; waitMaxMs: number } | null>> = {
  files: { waitsForAll: true, waitMaxMs: Infinity },
  consul: { waitsForAll: false, waitMaxMs: STARTUP_MS },
  docker: null,
};
