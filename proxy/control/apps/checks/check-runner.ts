/**
 * Runs the health checks of this host's machines. It reads the checks from the store, probes the
 * machines, and commits each status change as a local transaction.
 *
 * Reads and writes never overlap, so a read cannot return a status older than one already written.
 * Writes take priority, because edges keep sending requests to a machine until they learn that it
 * has failed.
 */
import { connect } from "node:net";
import { clearCondition, setCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { connectOptionsOf, isSocketPlace, joinVia } from "#model/rows/service-via.ts";
import { type CheckDefinition, PORT_CHECK } from "#replica/store/write/check-definition.ts";
import {
  CheckSchedule,
  type Probe,
  type CheckInput,
  type CheckOutput,
  type CheckStatus,
  type KnownCheck,
} from "./core/check-schedule.ts";
import { unpackKey } from "#replica/core/wire/packed-key.ts";
import type { LocalCommit, Statement } from "#replica/types.ts";
import type { DefinedCheck } from "#replica/store/write/check-definitions.ts";
import type { MachineDocument, ServiceDocument } from "#replica/store/write/objects.ts";
import { MachineLoop } from "#watchdog/machine-loop.ts";
import type { OwnListeners } from "../../../listeners/own-listeners.ts";
import type { AppUpstream } from "./app-upstreams.ts";
import { probeResponse } from "./probe-response.ts";
import { probeServer } from "./probe-server.ts";
import { probeOf, type ProbeFunction, type CheckProbe } from "./check-probe.ts";
import type { LocalTargets } from "../../../relay/host/local-targets.ts";

interface CheckRunnerOptions {
  readonly store: {
    readChecks(): Promise<readonly DefinedCheck[]>;
    readMachineChecks(machineIds: readonly string[]): Promise<readonly DefinedCheck[]>;
  };
  /** Commits and broadcasts a transaction. Returns false if writes are currently paused. */
  readonly write: (statements: readonly Statement[]) => Promise<boolean>;
  readonly log: Logger;
  /** Runs HTTP and gRPC checks. */
  readonly probeHttp: ProbeFunction;
  /** Returns whether a machine may have this IP address. If omitted, all addresses are allowed. */
  readonly isMachineHost?: ((host: string) => boolean) | undefined;
  /** This process's listeners, which no check may reach. */
  readonly ownListeners: Pick<OwnListeners, "listenerAt">;
  readonly targets?: Pick<LocalTargets, "resolve">;
}

type ProbedService = Pick<DefinedCheck, "address" | "protocol"> & { readonly via?: string };

/** Health check metrics. `checks` and `critical` are gauges; the rest count since startup. */
interface CheckFigures {
  readonly checks: number;
  readonly critical: number;
  readonly passed: number;
  readonly failed: number;
  readonly written: number;
}

interface RunningCheck {
  readonly defined: DefinedCheck;
  readonly question: CheckProbe | null;
  /** The reason why the last probe failed, or null if it passed. */
  failure: string | null;
}

export class CheckRunner {
  readonly #options: CheckRunnerOptions;
  readonly #schedule = new CheckSchedule();
  readonly #loop = new MachineLoop<CheckInput, CheckOutput>(this.#schedule, (output) =>
    this.#perform(output),
  );
  readonly #checks = new Map<string, RunningCheck>();
  /** Has an entry for each machine that has checks, or whose checks are being read. */
  readonly #checkIdsByMachine = new Map<string, readonly string[]>();
  /** Machines that have been written since their checks were read. */
  readonly #staleMachines = new Set<string>();
  /** Statuses that have not been written to the database yet, by check ID. */
  readonly #unwritten = new Map<string, CheckStatus>();
  readonly #activeProbes = new Set<AbortController>();
  /** Abort controllers of the scheduled probes in progress, by probe number. */
  readonly #controllerByProbe = new Map<number, AbortController>();
  #isStale = false;
  #isSyncing = false;
  #isReadingAll = false;
  #addressProblemOf: Parameters<CheckRunner["excludeAddresses"]>[0] = () => null;
  #isStopped = false;
  /** Earliest time of the next reload. It lags behind the clock while a burst is allowed. */
  #nextReadMs = Number.NEGATIVE_INFINITY;
  #later: NodeJS.Timeout | undefined;
  readonly #counts = { passed: 0, failed: 0, written: 0 };

  constructor(options: CheckRunnerOptions) {
    this.#options = options;
  }

  /** Schedules a reload of all checks. */
  refresh(): void {
    // A reload is already scheduled.
    if (this.#isStale) return;
    this.#isStale = true;
    this.#sync();
  }

  /** Reads the checks of one machine again, unless it neither has nor had a check with a definition. */
  machineWritten({ id, checks }: Pick<MachineDocument, "id" | "checks">): void {
    if (checks.some(({ definition }) => definition !== undefined)) this.#readSoon(id);
    else this.machineChanged(id);
  }

  /** Reads the checks of one machine again, if it has any. */
  machineChanged(id: string): void {
    // A reload in progress may have read rows that the change has replaced.
    if (this.#isReadingAll || this.#checkIdsByMachine.has(id)) this.#readSoon(id);
  }

  /** Reads the checks of the machines that a transaction has changed. */
  committed(commit: LocalCommit | null): void {
    if (commit === null || (this.#checkIdsByMachine.size === 0 && !this.#isReadingAll)) return;
    // A large commit does not list all of its changes.
    if (commit.rowsInAll !== undefined) return this.refresh();
    const ids = new Set<string>();
    for (const { table, pk } of commit.changesets.flatMap(({ changes }) => changes)) {
      const key = MACHINE_TABLES.has(table) ? unpackKey(pk) : null;
      if (key?.ok === true) ids.add(String(key.value[0]));
    }
    for (const id of ids) this.machineChanged(id);
  }

  #readSoon(id: string): void {
    if (this.#staleMachines.size >= STALE_MACHINES_MAX) return this.refresh();
    this.#staleMachines.add(id);
    this.#sync();
  }

  /**
   * Probes a service outside the schedule. Returns null if a server is running, or else the reason.
   */
  checkPort(service: ProbedService, connectMs: number): Promise<string | null> {
    const { protocol } = service;
    const address = service.address && joinVia({ ...service, address: service.address });
    const asking: ProbeFunction = (question, signal) => probeServer(question, signal, connectMs);
    return this.#answerTo(probeOf({ definition: PORT_CHECK, address, protocol }), asking);
  }

  /**
   * Runs a check that need not be published, and returns null or the reason for its failure. Unlike a
   * scheduled `tcp` check, it requires a response from an HTTP service, whose workers may still be starting.
   */
  tryCheck(
    appId: string,
    service: ServiceDocument,
    definition: CheckDefinition,
    upstream?: AppUpstream,
  ): Promise<string | null> {
    const probed = probeOf({ ...service, address: joinVia(service), appId, definition });
    const question = probed && { ...probed, upstream };
    if (definition.type !== "tcp") return this.#answerTo(question, this.#options.probeHttp);
    if (definition.port !== null || !HTTP_PROTOCOLS.has(service.protocol))
      return this.#answerTo(question, probeTcp);
    return this.#answerTo(question, (probe, signal) =>
      probeResponse(probe, signal, this.#options.probeHttp),
    );
  }

  /** The current health check metrics. O(checks). */
  get figures(): CheckFigures {
    return { ...this.#schedule.figures, ...this.#counts };
  }

  /**
   * Aborts running probes. Statuses that were not yet written are detected again after a restart.
   */
  stop(): void {
    this.#isStopped = true;
    this.#loop.stop();
    clearTimeout(this.#later);
    for (const controller of this.#activeProbes) controller.abort();
  }

  #run(input: CheckInput): void {
    if (!this.#isStopped) this.#loop.run(input);
  }

  #perform(output: CheckOutput): void {
    switch (output.kind) {
      case "probe":
        return void this.#runProbe(output);
      case "cancel":
        this.#controllerByProbe.get(output.number)?.abort();
        return void this.#controllerByProbe.delete(output.number);
      case "write":
        this.#unwritten.set(output.id, output.status);
        if (output.status === "passing") this.#logStatus(output.id, "check-passing", "passes");
        return this.#sync();
      case "failing":
        return this.#logStatus(output.id, "check-failing", "fails");
    }
  }

  async #runProbe(probe: Probe): Promise<void> {
    const check = this.#checks.get(probe.id);
    const controller = new AbortController();
    this.#controllerByProbe.set(probe.number, controller);
    const asking = check?.question?.definition.type === "tcp" ? probeTcp : this.#options.probeHttp;
    const failure = await this.#answerTo(check?.question ?? null, asking, controller);
    if (this.#isStopped) return;
    const wasCancelled = !this.#controllerByProbe.delete(probe.number);
    if (!wasCancelled) {
      if (check !== undefined) check.failure = failure;
      this.#counts[failure === null ? "passed" : "failed"] += 1;
    }
    this.#run({ kind: "probed", probe, isPassing: failure === null });
  }

  /** Makes checks fail without a probe if `problemOf` returns a reason for their address. */
  excludeAddresses(problemOf: (place: Pick<CheckProbe, "host" | "port">) => string | null): void {
    this.#addressProblemOf = problemOf;
  }

  /** Runs one probe with its timeout. Returns the reason for a failure, or null if it passed. */
  async #answerTo(
    question: CheckProbe | null,
    asking: ProbeFunction,
    controller = new AbortController(),
  ): Promise<string | null> {
    if (question === null) return "its service has no address that can be probed";
    if (!isSocketPlace(question) && this.#options.isMachineHost?.(question.host) === false) {
      return `${question.host} is outside routing.machine_networks`;
    }
    const problem = this.#addressProblemOf(question);
    if (problem !== null) return problem;
    const place = question.isLocal ? this.#options.targets?.resolve(question) : question;
    if (!place)
      return "its address is not local to this host, or is outside routing.socket_directories";
    const listener = this.#options.ownListeners.listenerAt(place);
    if (listener !== null) {
      return `its address is Patina's own ${listener.name} listener; use a port of the machine`;
    }
    const { timeoutMs } = question.definition;
    const giveUp = (): void => controller.abort(new Error(`no response within ${timeoutMs} ms`));
    const timer = setTimeout(giveUp, timeoutMs);
    this.#activeProbes.add(controller);
    try {
      return await asking({ ...question, ...place }, controller.signal);
    } catch (error) {
      return errorText(error);
    } finally {
      clearTimeout(timer);
      this.#activeProbes.delete(controller);
    }
  }

  #logStatus(id: string, event: string, verb: string): void {
    const check = this.#checks.get(id);
    if (check === undefined) return;
    const { machineId: machine, service, name } = check.defined;
    const reason = check.failure === null ? "" : `: ${check.failure}`;
    const msg = `check ${name} of machine ${machine} ${verb}${reason}`;
    setCondition(this.#options.log, "check-failing", event === "check-failing" ? msg : null, {
      check: id,
    });
    this.#options.log.info?.(event, msg, { machine, service, check: name });
  }

  /** Writes pending statuses and then reloads the checks, until neither is needed. */
  #sync(): void {
    if (this.#isSyncing || this.#isStopped) return;
    const waitMs = this.#nextReadMs - performance.now();
    const isReloadDue = this.#isStale && waitMs <= 0;
    if (this.#unwritten.size === 0 && this.#staleMachines.size === 0 && !isReloadDue) {
      if (this.#isStale) this.#syncLater(waitMs);
      return;
    }
    this.#isSyncing = true;
    const task = this.#unwritten.size > 0 ? this.#write() : this.#read(isReloadDue);
    task.then(
      (isDone) => {
        this.#isSyncing = false;
        if (isDone) this.#sync();
        else this.#syncLater(RETRY_MS);
      },
      (error: unknown) => {
        this.#isSyncing = false;
        if (this.#isStopped) return;
        this.#options.log.warn?.(
          "checks-not-kept",
          `could not read or write health checks, retrying: ${errorText(error)}`,
        );
        this.#syncLater(RETRY_MS);
      },
    );
  }

  #syncLater(delayMs: number): void {
    clearTimeout(this.#later);
    if (!this.#isStopped) this.#later = setTimeout(() => this.#sync(), Math.ceil(delayMs));
  }

  async #write(): Promise<boolean> {
    const batch = [...this.#unwritten];
    const stamp = BigInt(Date.now());
    const statements = batch.flatMap(([id, status]): Statement[] => {
      const check = this.#checks.get(id);
      if (check === undefined) return [];
      const { machineId, service, name, address } = check.defined;
      const params = [status, stamp, machineId, service, name, status];
      if (address === null) return [{ sql: UPDATE, params }];
      return [{ sql: UPDATE + IF_ADDRESS, params: [...params, machineId, address] }];
    });
    if (statements.length > 0 && !(await this.#options.write(statements))) return false;
    this.#counts.written += statements.length;
    for (const [id, status] of batch) {
      if (this.#unwritten.get(id) === status) this.#unwritten.delete(id);
      this.#run({ kind: "written", id, status });
    }
    return true;
  }

  async #read(shouldReadAll: boolean): Promise<boolean> {
    const machineIds = [...this.#staleMachines];
    this.#staleMachines.clear();
    this.#isReadingAll = shouldReadAll;
    try {
      await (shouldReadAll ? this.#readAll() : this.#readMachines(machineIds));
      return true;
    } catch (error) {
      this.#isStale = true;
      throw error;
    } finally {
      this.#isReadingAll = false;
    }
  }

  async #readAll(): Promise<void> {
    this.#isStale = false;
    const all = await this.#options.store.readChecks();
    const readMs = performance.now();
    const dueMs = Math.max(this.#nextReadMs, readMs - (READ_BURST - 1) * READ_PAUSE_MS);
    this.#nextReadMs = Math.min(dueMs, readMs) + READ_PAUSE_MS;
    this.#replaceChecks([...this.#checkIdsByMachine.keys()], all);
  }

  async #readMachines(machineIds: readonly string[]): Promise<void> {
    for (const id of machineIds)
      if (!this.#checkIdsByMachine.has(id)) this.#checkIdsByMachine.set(id, []);
    this.#replaceChecks(machineIds, await this.#options.store.readMachineChecks(machineIds));
  }

  /** Replaces the checks of these machines with those that were read from the store. */
  #replaceChecks(machineIds: readonly string[], stored: readonly DefinedCheck[]): void {
    const replacedIds = machineIds.flatMap((id) => this.#checkIdsByMachine.get(id) ?? []);
    const loaded = stored.map((defined): [string, RunningCheck] => {
      const id = JSON.stringify([defined.machineId, defined.service, defined.name]);
      const before = this.#checks.get(id);
      if (before?.defined.address !== defined.address) this.#unwritten.delete(id);
      const failure = before?.failure ?? null;
      return [id, { defined, question: probeOf(defined), failure }];
    });
    for (const id of machineIds) this.#checkIdsByMachine.delete(id);
    for (const id of replacedIds) this.#checks.delete(id);
    for (const [id, check] of loaded) {
      const { machineId } = check.defined;
      this.#checks.set(id, check);
      this.#checkIdsByMachine.set(machineId, [
        ...(this.#checkIdsByMachine.get(machineId) ?? []),
        id,
      ]);
    }
    for (const id of replacedIds)
      if (!this.#checks.has(id)) clearCondition(this.#options.log, "check-failing", id);
    const nowMs = performance.now();
    const checks = loaded.map(([id, check]) => toKnown(id, check, nowMs));
    this.#run({ kind: "known", checks, replacedIds });
  }
}

function toKnown(id: string, { defined, question }: RunningCheck, nowMs: number): KnownCheck {
  const { appId, definition, status, state, changedAtMs, address } = defined;
  return {
    id,
    appId,
    definition,
    revision: JSON.stringify([question, definition]),
    address,
    isStarted: state === "started",
    // Clamp the start time, so that it is not in the future after the clock was set back.
    startedMs: nowMs - Math.max(0, Date.now() - changedAtMs),
    status,
  };
}

/** Returns null if the port accepts a connection, or else the error. Stops when `signal` aborts. */
function probeTcp({ host, port }: CheckProbe, signal: AbortSignal): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = connect({ ...connectOptionsOf({ host, port }), signal });
    socket.on("error", (error) => resolve(errorText(signal.aborted ? signal.reason : error)));
    socket.on("connect", () => {
      resolve(null);
      socket.destroy();
    });
  });
}

/** The tables whose key starts with the ID of a machine. */
const MACHINE_TABLES = new Set(["machines", "services", "checks"]);
/** Updates a check's status. It creates no version if the row is deleted or has that status. */
const UPDATE =
  "UPDATE patina_checks SET status = ?, updated_at = ?" +
  " WHERE machine_id = ? AND service = ? AND name = ? AND status <> ?";
/** Discards the result for an address that a write has replaced since the check was read. */
const IF_ADDRESS =
  " AND EXISTS (SELECT 1 FROM patina_services WHERE machine_id = ? AND address = ?)";
/**
 * Interval between reloads after a burst. A platform may write constantly, and reading 1,000 checks takes
 * the store a few milliseconds.
 */
const READ_PAUSE_MS = 250;
/** Number of reloads without a pause, so that machines that a large transaction starts are checked immediately. */
const READ_BURST = 8;
/** Beyond this many written machines, all checks are reloaded instead, which the store does in pages. */
const STALE_MACHINES_MAX = 100;
const RETRY_MS = 1_000;
