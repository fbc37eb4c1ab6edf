/**
 * The Docker source. It inspects a container whenever an event names it, and all containers after
 * connecting and periodically. Only a stop signal is known from events alone.
 *
 * A container that is missing from the list is inspected before it is removed. If the list is
 * empty and the engine does not know the container either, as after a reinstallation, its objects
 * stay for a while, unless an event reported the container.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { PublishedMachine, SourceUpdate } from "../source-update.ts";
import { UnitSet } from "../unit-set.ts";
import type { ContainerContext } from "./container-address.ts";
import { ContainerRecords } from "./container-records.ts";
import { ContainerSet, hasLabels } from "./container-set.ts";
import { DockerEngine, type ContainerEvent } from "./docker-engine.ts";

export interface DockerSourceOptions extends ContainerContext {
  readonly socket: string;
  /** The IDs of the containers that an earlier process published. */
  readonly published: readonly string[];
  /** The machines of those containers. */
  readonly machines?: readonly PublishedMachine[];
  /** The file for `ContainerRecords`. */
  readonly recordsPath?: string;
  readonly report: (update: SourceUpdate) => void;
  /** Time between full scans. Defaults to 15 seconds. */
  readonly rescanMs?: number;
  /** Defaults to `Date.now`. */
  readonly nowMs?: () => number;
}

export class DockerSource {
  readonly #options: DockerSourceOptions;
  readonly #engine: DockerEngine;
  readonly #units: UnitSet;
  readonly #records: ContainerRecords;
  readonly #containers: ContainerSet;
  #emptyScans = 0;
  #saveProblem: string | null = null;

  constructor(options: DockerSourceOptions) {
    const { socket, published, machines = [], recordsPath, nowMs = Date.now } = options;
    this.#options = options;
    this.#engine = new DockerEngine(socket);
    this.#records = new ContainerRecords(recordsPath);
    this.#units = new UnitSet([...published, ...this.#records.byId.keys()]);
    const parts = { engine: this.#engine, units: this.#units, records: this.#records };
    this.#containers = new ContainerSet({ ...parts, context: options, machines, nowMs });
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
        if (signal?.aborted === true) return await this.#engine.close();
        const reason = `cannot read Docker at ${this.#options.socket}: ${errorText(error)}`;
        this.#report(`${reason}; the published containers stay as they are`);
      } finally {
        connection.abort();
      }
      await sleep(RECONNECT_MS);
    }
  }

  async #follow(signal: AbortSignal): Promise<never> {
    // Subscribe before listing, so that no change falls between the two.
    const events = await this.#engine.watch(signal);
    const queue: ContainerEvent[] = [];
    let woken = Promise.withResolvers<void>();
    const streaming = (async () => {
      for await (const event of events) {
        queue.push(event);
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
    using _timer = setInterval(() => {
      isScanDue = true;
      woken.resolve();
    }, this.#options.rescanMs ?? RESCAN_MS);
    for (;;) {
      woken = Promise.withResolvers<void>();
      const ids = new Set(queue.splice(0).flatMap((event) => this.#containers.handleEvent(event)));
      if (isScanDue) {
        isScanDue = false;
        await this.#scan(ids);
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
    const listed = await this.#engine.list().catch(async (error: unknown) => {
      await this.#containers.update([...changed]);
      throw error;
    });
    this.#emptyScans = listed.length === 0 ? this.#emptyScans + 1 : 0;
    const ids = new Set(this.#units.names);
    for (const { Id, State, Labels } of listed) {
      // Deploy tools leave many stopped containers behind.
      if (State === "exited" && this.#containers.stopped.has(Id)) ids.delete(Id);
      else if (hasLabels(Labels)) ids.add(Id);
    }
    const isSuspect = listed.length === 0 && this.#emptyScans <= EMPTY_SCANS_MAX;
    await this.#containers.update(
      [...ids.union(changed)],
      isSuspect ? ids.difference(changed) : undefined,
    );
  }

  /** Returns the IDs of the containers that are still running after a stop signal. */
  #signalled(): Set<string> {
    return new Set([...this.#records.byId].flatMap(([id, { stop }]) => (stop ? id : [])));
  }

  #report(problem: string | null = null): void {
    const update = this.#units.takeUpdate(problem ?? this.#saveProblem);
    if (update !== null) this.#options.report(update);
    // Save afterwards, so that an fsync does not delay taking a container out of service.
    const before = this.#saveProblem;
    this.#saveProblem = this.#records.save();
    if (before === null && this.#saveProblem !== null) this.#report(problem);
  }
}

const RECHECK_MS = 1_000;
const RECONNECT_MS = 500;
const RESCAN_MS = 15_000;
/** Number of consecutive empty lists that are not trusted, which covers 30 seconds. */
const EMPTY_SCANS_MAX = 2;
