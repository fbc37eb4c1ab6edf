/**
 * Follows the life cycle of containers, and records what each one declares.
 *
 * | Container | Machine | Hostnames |
 * |---|---|---|
 * | running | `started` | declared |
 * | has received a stop signal | `stopping` | declared |
 * | paused | `suspended` | declared |
 * | waiting for its restart policy | `restarting`, without services | declared |
 * | created or stopped | none | reserved |
 *
 * A machine keeps its ID, and thus its cordon, from a container's start to its stop.
 */
import { errorText } from "#base/errors.ts";
import { failure, success, type Result } from "#base/machine.ts";
import { machineIdOf, patinaLabels, type Declared } from "../labels.ts";
import type { Declaration, PublishedMachine } from "../source-update.ts";
import type { UnitSet } from "../unit-set.ts";
import { networkChainOf, networkOwnerOf, type ContainerContext } from "./container-address.ts";
import { declareContainer, nameOf } from "./container-machine.ts";
import type { ContainerRecord, ContainerRecords } from "./container-records.ts";
import type { Container, ContainerEvent, DockerEngine } from "./docker-engine.ts";
import { isListening, isStopSignal, stopTimeoutMsOf } from "./stop-signals.ts";

export interface ContainerSetOptions {
  readonly context: ContainerContext;
  readonly engine: DockerEngine;
  readonly units: UnitSet;
  readonly records: ContainerRecords;
  readonly machines: readonly PublishedMachine[];
  /** Returns the Unix time in milliseconds. */
  readonly nowMs: () => number;
}

interface Inspected {
  readonly container: Container;
  readonly imageLabels: Readonly<Record<string, string>>;
  readonly owner: Result<Container, string>;
  readonly state: "started" | "stopping" | "suspended" | "restarting" | "stopped";
}

export class ContainerSet {
  /** The IDs of the containers that were stopped at their last inspection. */
  readonly stopped = new Set<string>();
  readonly #options: ContainerSetOptions;
  /** The machine of each container that has one, by container ID. */
  readonly #machines: Map<string, PublishedMachine>;
  /** The signals that containers have received since their last inspection. */
  readonly #signals = new Map<string, Set<string>>();
  /** The IDs of the other containers on whose network a container depends. */
  readonly #joined = new Map<string, readonly string[]>();

  constructor(options: ContainerSetOptions) {
    this.#options = options;
    this.#machines = new Map(options.machines.map((machine) => [machine.unit, machine]));
  }

  /** Records an event, and returns the IDs of the containers that must be inspected. */
  handleEvent({ id, action, signal }: ContainerEvent): string[] {
    if (signal !== undefined) this.#signals.getOrInsertComputed(id, () => new Set()).add(signal);
    if (action === "start") {
      // The signals were meant for the previous process.
      this.#signals.delete(id);
      delete this.#options.records.byId.get(id)?.stop;
    }
    const dependents = [...this.#joined].filter(([, owners]) => owners.includes(id));
    return [id, ...dependents.map(([dependent]) => dependent)];
  }

  /**
   * Inspects containers and updates their units. A container in `suspect` stays as it is if the
   * engine does not know it. Never rejects, so that one container cannot block the others.
   */
  async update(ids: readonly string[], suspect?: ReadonlySet<string>): Promise<void> {
    const found: Inspected[] = [];
    const inspect = async (id: string): Promise<void> => {
      try {
        const inspected = await this.#inspect(id, suspect?.has(id) === true);
        if (inspected === null) this.#forget(id);
        else found.push(inspected);
      } catch (error) {
        const problem = `container ${id.slice(0, 12)} is left as it is: ${errorText(error)}`;
        this.#options.units.keep(id, problem);
      }
    };
    for (let at = 0; at < ids.length; at += CONCURRENCY)
      await Promise.all(ids.slice(at, at + CONCURRENCY).map(inspect));
    // Release machine IDs first, because a new container may have the name of a stopped one.
    for (const { container, state } of found)
      if (state === "stopped" || this.#wasRestarted(container)) this.#machines.delete(container.Id);
    for (const one of found) {
      const { Id } = one.container;
      this.#options.units.set(Id, `container ${nameOf(one.container)}`, this.#declare(one));
      if (one.state === "stopped") this.stopped.add(Id);
    }
  }

  /** Returns null if the container does not exist or declares nothing. */
  async #inspect(id: string, isSuspect: boolean): Promise<Inspected | null> {
    const { engine, records } = this.#options;
    this.stopped.delete(id);
    const container = await engine.inspect(id);
    if (container === null && isSuspect) throw new Error("Docker reports no containers at all");
    if (container === null || !hasLabels(container.Config.Labels)) return null;
    const { Running, Paused, Restarting } = container.State;
    const state = Restarting
      ? "restarting"
      : Paused
        ? "suspended"
        : Running
          ? "started"
          : "stopped";
    const isSignalled = [...(this.#signals.get(id) ?? [])].some((one) =>
      isStopSignal(one, container),
    );
    const record = records.byId.get(id) ?? (await this.#createRecord(container));
    if (record === null && (state !== "started" || isSignalled)) return null;
    if (record === null)
      throw new Error(`its image ${container.Image} does not exist; recreate the container`);
    const all = container.Config.Labels ?? {};
    const imageLabels = Object.fromEntries(record.inherited.map((name) => [name, all[name] ?? ""]));
    const hasNetwork = state === "started" || state === "suspended";
    const chain = hasNetwork ? await networkChainOf(container, engine) : [container];
    if (chain.length === 1) this.#joined.delete(id);
    else
      this.#joined.set(
        id,
        chain.slice(1).map(({ Id }) => Id),
      );
    const inspected: Inspected = { container, imageLabels, owner: networkOwnerOf(chain), state };
    const startedAt = container.State.StartedAt ?? "";
    this.#signals.delete(id);
    if (isSignalled) record.stop = { startedAt, atMs: this.#options.nowMs() };
    if (!hasNetwork || record.stop?.startedAt !== startedAt) delete record.stop;
    if (record.stop !== undefined && (await this.#hasSurvived(inspected, record.stop.atMs)))
      delete record.stop;
    return record.stop === undefined ? inspected : { ...inspected, state: "stopping" };
  }

  /** Returns null if the image no longer exists, so that its labels cannot be told from the operator's. */
  async #createRecord(container: Container): Promise<ContainerRecord | null> {
    const ofImage = await this.#options.engine.imageLabels(container);
    if (ofImage === null) return null;
    const inherited = Object.entries(container.Config.Labels ?? {})
      .filter(([name, value]) => ofImage[name] === value && hasLabels({ [name]: value }))
      .map(([name]) => name);
    return this.#options.records.byId.getOrInsert(container.Id, { inherited });
  }

  /** `docker stop --time` can outlast the container's own timeout, so it must also still be listening. */
  async #hasSurvived({ container, imageLabels, owner }: Inspected, atMs: number): Promise<boolean> {
    const { context, nowMs } = this.#options;
    if (nowMs() < atMs + stopTimeoutMsOf(container) || !owner.ok) return false;
    const declared = declareContainer(container, imageLabels, { ...context, owner: owner.value });
    const machine = declared.ok ? declared.value.declarations[0]?.document : undefined;
    const address = machine && "services" in machine ? machine.services[0]?.address : undefined;
    return address === undefined || (await isListening(address));
  }

  #declare({
    container,
    imageLabels,
    owner,
    state,
  }: Inspected): Result<Declared, readonly string[]> {
    const machine = this.#machineOf(container);
    const context = { ...this.#options.context, machineId: machine.id, state };
    const declare = (network: Container | null) =>
      declareContainer(container, imageLabels, { ...context, owner: network });
    const hasNetwork = state !== "stopped" && state !== "restarting";
    const complete = !hasNetwork
      ? declare(null)
      : owner.ok
        ? declare(owner.value)
        : failure([owner.error]);
    // A container that has lost its address keeps its machine, so that it also keeps its cordon.
    const result = complete.ok ? complete : declare(null);
    const hasMachine = state !== "stopped" && (complete.ok || this.#machines.has(container.Id));
    const declared = result.ok ? result.value.declarations : [];
    if (hasMachine && declared.length > 0) this.#machines.set(container.Id, machine);
    else this.#machines.delete(container.Id);
    const declarations = declared.flatMap((one): Declaration | Declaration[] => {
      if (one.kind === "machines") return hasMachine ? { ...one, instance: machine.instance } : [];
      return hasMachine ? one : { ...one, isReserved: true };
    });
    const problems = complete.ok || state !== "started" ? [] : complete.error;
    const warnings = complete.ok && state !== "stopped" ? complete.value.warnings : [];
    return success({ declarations, warnings, problems });
  }

  /** A running container that was renamed keeps its ID, so its successor of that name needs another. */
  #machineOf(container: Container): PublishedMachine & { readonly instance: string } {
    const known = this.#machines.get(container.Id);
    if (known !== undefined) return { ...known, instance: known.instance ?? instanceOf(container) };
    const idOf = (name: string) => machineIdOf(this.#options.context.host.node, "docker", name);
    const plain = idOf(nameOf(container));
    const isTaken = this.#machines.values().some(({ id }) => id === plain);
    const id = isTaken ? idOf(`${nameOf(container)}:${container.Id.slice(0, 12)}`) : plain;
    return { unit: container.Id, id, instance: instanceOf(container) };
  }

  /** Detects a stop and start between two inspections. A restart by the restart policy is not one. */
  #wasRestarted(container: Container): boolean {
    const instance = this.#machines.get(container.Id)?.instance;
    return instance !== undefined && instance !== instanceOf(container) && !container.RestartCount;
  }

  #forget(id: string): void {
    const { units, records } = this.#options;
    for (const byId of [units, records.byId, this.#machines, this.#signals, this.#joined])
      byId.delete(id);
  }
}

export function hasLabels(labels: Readonly<Record<string, string>> | null | undefined): boolean {
  return patinaLabels(Object.entries(labels ?? {})).size > 0;
}

function instanceOf({ Id, State }: Container): string {
  return `${Id} ${State.StartedAt ?? ""}`;
}

const CONCURRENCY = 8;
