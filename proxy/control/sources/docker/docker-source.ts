/**
 * The Docker source. It inspects a container whenever an event names it, and all containers after
 * connecting and periodically. Events only trigger an inspection, so their order does not matter.
 *
 * A container that is missing from the list is inspected before it is removed. If the list is
 * empty and the engine does not know the container either, as after a reinstallation, its objects
 * stay for a while, unless an event reported the container.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { SourceUpdate } from "../source-update.ts";
import { patinaLabels } from "../labels.ts";
import { UnitSet } from "../unit-set.ts";
import { declareContainer, nameOf, type ContainerContext } from "./container-machine.ts";
import { DockerEngine } from "./docker-engine.ts";

export interface DockerSourceOptions extends ContainerContext {
  readonly socket: string;
  /** The IDs of the containers that an earlier process published. */
  readonly published: readonly string[];
  readonly report: (update: SourceUpdate) => void;
  /** Time between full scans. Defaults to 15 seconds. */
  readonly rescanMs?: number;
}

export class DockerSource {
  readonly #options: DockerSourceOptions;
  readonly #engine: DockerEngine;
  readonly #units: UnitSet;
  /** Labels by image ID. An image never changes, and can be deleted while its containers run. */
  readonly #imageLabels = new Map<string, Readonly<Record<string, string>>>();
  readonly #imageByContainer = new Map<string, string>();
  #emptyScans = 0;

  constructor(options: DockerSourceOptions) {
    this.#options = options;
    this.#engine = new DockerEngine(options.socket);
    this.#units = new UnitSet(options.published);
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
    const dirty = new Set<string>();
    let woken = Promise.withResolvers<void>();
    const streaming = (async () => {
      for await (const id of events) {
        dirty.add(id);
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
      const ids = [...dirty];
      dirty.clear();
      await this.#inspectAll(ids);
      if (ids.length > 0) this.#report();
      if (isScanDue) {
        isScanDue = false;
        await this.#scan();
        this.#report();
      }
      if (stream.end !== undefined && dirty.size === 0) throw stream.end;
      if (stream.end === undefined) await woken.promise;
    }
  }

  async #scan(): Promise<void> {
    const listed = await this.#engine.list();
    this.#emptyScans = listed.length === 0 ? this.#emptyScans + 1 : 0;
    const labelled = listed.filter(({ Labels }) => hasLabels(Labels)).map(({ Id }) => Id);
    const isSuspect = listed.length === 0 && this.#emptyScans <= EMPTY_SCANS_MAX;
    await this.#inspectAll([...new Set([...labelled, ...this.#units.names])], isSuspect);
    const used = new Set(this.#imageByContainer.values());
    for (const id of this.#imageLabels.keys()) if (!used.has(id)) this.#imageLabels.delete(id);
  }

  async #inspectAll(ids: readonly string[], isSuspect = false): Promise<void> {
    for (let at = 0; at < ids.length; at += CONCURRENCY) {
      const batch = ids.slice(at, at + CONCURRENCY);
      await Promise.all(batch.map((id) => this.#inspect(id, isSuspect)));
    }
  }

  /** Never rejects, so that one container that cannot be inspected does not block the others. */
  async #inspect(id: string, isSuspect: boolean): Promise<void> {
    try {
      const container = await this.#engine.inspect(id);
      if (container === null && isSuspect) throw new Error("Docker reports no containers at all");
      const { Running, Paused, Restarting } = container?.State ?? {};
      if (!container || !Running || Paused || Restarting || !hasLabels(container.Config.Labels)) {
        this.#imageByContainer.delete(id);
        return this.#units.delete(id);
      }
      const inherited =
        this.#imageLabels.get(container.Image) ?? (await this.#engine.imageLabels(container.Image));
      this.#imageLabels.set(container.Image, inherited);
      this.#imageByContainer.set(id, container.Image);
      const declared = declareContainer(container, inherited, this.#options);
      this.#units.set(id, `container ${nameOf(container)}`, declared);
    } catch (error) {
      this.#units.keep(id, `container ${id.slice(0, 12)} is left as it is: ${errorText(error)}`);
    }
  }

  #report(problem: string | null = null): void {
    const update = this.#units.takeUpdate(problem);
    if (update !== null) this.#options.report(update);
  }
}

function hasLabels(labels: Readonly<Record<string, string>> | null | undefined): boolean {
  return patinaLabels(Object.entries(labels ?? {})).size > 0;
}

const RECONNECT_MS = 500;
const RESCAN_MS = 15_000;
/** Number of consecutive empty lists that are not trusted, which covers 30 seconds. */
const EMPTY_SCANS_MAX = 2;
const CONCURRENCY = 8;
