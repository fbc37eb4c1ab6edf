/**
 * The Docker source. It inspects a container whenever an event names it, and all containers after
 * connecting. A stop signal or an exit takes effect without waiting for that. A periodic scan inspects
 * the containers whose entry in the list has changed, and some of the others in turn.
 *
 * A container that is missing from the list is inspected before it is removed. If the list is
 * empty and the engine does not know the container either, as after a reinstallation, its objects
 * stay for a while, unless an event reported the container.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { errorText } from "#base/errors.ts";
import { sharedNowMs } from "../../../threads/shared-clock.ts";
import type { AppContainer } from "../../apps/tokens/address-limits.ts";
import type { PublishedMachine, SourceUpdate } from "../source-update.ts";
import { UnitSet } from "../unit-set.ts";
import type { PortProbe } from "./address-watch.ts";
import { type ContainerContext, ipsOf } from "./container-address.ts";
import { hasLabels } from "./container-machine.ts";
import { ContainerRecords } from "./container-records.ts";
import { ContainerSet } from "./container-set.ts";
import { DockerEngine } from "./docker-engine.ts";
import { findOwnContainerId, readBootId, readOwnNetworks } from "./own-container.ts";

export interface DockerSourceOptions extends ContainerContext {
  readonly socket: string;
  /** The IDs of the containers that an earlier process published. */
  readonly published: readonly string[];
  /** The machines of those containers. */
  readonly machines?: readonly PublishedMachine[];
  /** The file for `ContainerRecords`. */
  readonly recordsPath?: string;
  readonly report: (update: SourceUpdate) => void;
  /** Receives the addresses of all containers when they change, before the update that uses them. */
  readonly reportContainers?: (containers: readonly AppContainer[]) => void;
  /** Time between scans. Defaults to 15 seconds, and grows with thousands of containers. */
  readonly rescanMs?: number;
  /** Defaults to `sharedNowMs`. */
  readonly nowMs?: () => number;
  /** Defaults to `probePort`. */
  readonly probe?: PortProbe;
  /** Defaults to `readBootId()`. */
  readonly boot?: string;
  /** Defaults to `findOwnContainerId()`. */
  readonly ownId?: string | null;
}

export class DockerSource {
  readonly #options: DockerSourceOptions;
  readonly #engine: DockerEngine;
  readonly #units: UnitSet;
  readonly #records: ContainerRecords;
  readonly #containers: ContainerSet;
  readonly #ownId: string | null;
  #context: ContainerContext;
  /** The reason why the engine cannot be read, until a scan has succeeded again. */
  #engineProblem: string | null = null;
  /** The host's startup waits for the first update, which must therefore cover all containers. */
  #hasReported = false;
  #reportedContainers = "";
  #emptyScans = 0;
  /** The state and addresses of each container in the last list, starting with the one that was inspected earliest. */
  readonly #listed = new Map<string, string>();
  #saveProblem: string | null = null;

  constructor(options: DockerSourceOptions) {
    const { socket, published, machines = [], recordsPath, nowMs = sharedNowMs } = options;
    const { probe, boot = readBootId(), ownId = findOwnContainerId() } = options;
    this.#options = options;
    this.#context = options;
    this.#ownId = ownId;
    this.#engine = new DockerEngine(socket);
    this.#records = new ContainerRecords(recordsPath);
    this.#units = new UnitSet([...published, ...this.#records.byId.keys()]);
    const parts = { engine: this.#engine, units: this.#units, records: this.#records };
    this.#containers = new ContainerSet({
      ...parts,
      context: () => this.#context,
      onChange: () => this.#report(),
      published,
      machines,
      nowMs,
      probe,
      boot,
    });
    const warning = this.#records.loadWarning;
    if (warning !== null)
      options.report({ units: null, changed: new Map(), problems: [], warnings: [warning] });
  }

  /** Follows the engine until `signal` aborts, and reconnects after every failure. */
  async run(signal?: AbortSignal): Promise<void> {
    for (;;) {
      const connection = new AbortController();
      try {
        await this.#follow(AbortSignal.any([connection.signal, ...(signal ? [signal] : [])]));
      } catch (error) {
        if (signal?.aborted === true) {
          this.#containers.close();
          return await this.#engine.close();
        }
        const reason = `cannot read Docker at ${this.#options.socket}: ${errorText(error)}`;
        this.#engineProblem = `${reason}; containers stay published while their ports are open`;
        this.#containers.handleDisconnect();
        this.#report();
      } finally {
        connection.abort();
      }
      await sleep(RECONNECT_MS);
    }
  }

  async #follow(signal: AbortSignal): Promise<never> {
    // Subscribe before listing, so that no change falls between the two.
    const events = await this.#engine.watch(signal);
    const queue: string[] = [];
    let woken = Promise.withResolvers<void>();
    const streaming = (async () => {
      for await (const event of events) {
        queue.push(...this.#containers.handleEvent(event));
        // An inspection can take seconds, and must not delay taking a container out of service.
        if (this.#hasReported) this.#send();
        woken.resolve();
      }
      return new Error("the engine closed the event stream");
    })();
    const stream: { end?: unknown } = {};
    const finish = (end: unknown): void => {
      stream.end = end;
      woken.resolve();
    };
    streaming.then(finish, finish);
    let isScanDue = true;
    // Events may have been missed before this connection.
    this.#listed.clear();
    let periods = 0;
    using _timer = setInterval(() => {
      periods += 1;
      if (periods < this.#listed.size / LISTED_PER_PERIOD) return;
      periods = 0;
      isScanDue = true;
      woken.resolve();
    }, this.#options.rescanMs ?? RESCAN_MS);
    for (;;) {
      woken = Promise.withResolvers<void>();
      const ids = new Set(queue.splice(0));
      // The networks of Patina's own container decide the addresses of all others.
      if (isScanDue || ids.has(this.#ownId ?? "")) {
        isScanDue = false;
        await this.#scan(ids);
        this.#engineProblem = null;
      } else await this.#containers.update([...ids, ...this.#signalled().difference(ids)]);
      this.#report();
      if (stream.end !== undefined && queue.length === 0) throw stream.end;
      // No event reports that a container has survived its stop signal.
      using _recheck = this.#signalled().size > 0 ? setTimeout(woken.resolve, RECHECK_MS) : null;
      if (stream.end === undefined) await woken.promise;
    }
  }

  /** Inspects all containers that may have changed, which includes those in `changed`. */
  async #scan(changed: ReadonlySet<string>): Promise<void> {
    // A list that fails must not lose the events.
    const [listed, ownNetworks] = await Promise.all([
      this.#engine.list(),
      readOwnNetworks(this.#ownId, this.#engine),
    ]).catch(async (error: unknown) => {
      await this.#containers.update([...changed]);
      throw error;
    });
    if (!isDeepStrictEqual(ownNetworks, this.#context.ownNetworks)) this.#listed.clear();
    this.#context = { ...this.#options, ownNetworks };
    this.#emptyScans = listed.length === 0 ? this.#emptyScans + 1 : 0;
    const unlabelled = listed.filter(({ Labels }) => !hasLabels(Labels));
    this.#containers.ipsById = new Map(unlabelled.map((one) => [one.Id, ipsOf(one)]));
    const ids = new Set(this.#units.names);
    for (const { Id, State, Labels } of listed) {
      // Deploy tools leave many stopped containers behind.
      if (State === "exited" && this.#containers.stopped.has(Id)) ids.delete(Id);
      else if (hasLabels(Labels)) ids.add(Id);
    }
    for (const id of this.#findUnchanged(listed, ids).difference(this.#signalled())) ids.delete(id);
    const isSuspect = listed.length === 0 && this.#emptyScans <= EMPTY_SCANS_MAX;
    await this.#containers.update(
      [...ids.union(changed)],
      isSuspect ? ids.difference(changed) : undefined,
    );
  }

  /** Returns those of `ids` that this scan need not inspect. */
  #findUnchanged(
    listed: Awaited<ReturnType<DockerEngine["list"]>>,
    ids: ReadonlySet<string>,
  ): Set<string> {
    const states = new Map(
      listed.map(({ Id, State, NetworkSettings }) => [
        Id,
        JSON.stringify([State, NetworkSettings]),
      ]),
    );
    const unchanged = new Set<string>();
    let inspections = INSPECTIONS_PER_SCAN;
    for (const [id, state] of this.#listed) {
      const isSame = states.get(id) === state && this.#units.isRead(id);
      if (isSame && ids.has(id) && inspections-- <= 0) unchanged.add(id);
      else this.#listed.delete(id);
    }
    for (const [id, state] of states) this.#listed.set(id, state);
    return unchanged;
  }

  /** Returns the IDs of the containers that are still running after a stop signal. */
  #signalled(): Set<string> {
    return new Set([...this.#records.byId].flatMap(([id, { stop }]) => (stop ? id : [])));
  }

  #send(): void {
    this.#hasReported = true;
    const { ofApps, ipsById } = this.#containers;
    const containers = [
      ...ofApps.values(),
      { app: null, ips: [...ipsById.values()].flat(), ports: [] },
    ];
    const summary = JSON.stringify(containers);
    if (summary !== this.#reportedContainers) this.#options.reportContainers?.(containers);
    this.#reportedContainers = summary;
    const update = this.#units.takeUpdate(this.#engineProblem ?? this.#saveProblem);
    if (update !== null) this.#options.report(update);
  }

  #report(): void {
    this.#send();
    // Save afterwards, so that an fsync does not delay taking a container out of service.
    const before = this.#saveProblem;
    this.#saveProblem = this.#records.save();
    if (before === null && this.#saveProblem !== null) this.#send();
  }
}

const RECHECK_MS = 1_000;
const RECONNECT_MS = 500;
const RESCAN_MS = 15_000;
/** A list of more containers is read less often, because it takes about 50 ms of CPU time for this many. */
const LISTED_PER_PERIOD = 2_000;
/** Number of containers that a scan inspects although nothing shows a change. */
const INSPECTIONS_PER_SCAN = 50;
/** Number of consecutive empty lists that are not trusted, which covers 30 seconds. */
const EMPTY_SCANS_MAX = 2;
