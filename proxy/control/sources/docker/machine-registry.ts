/**
 * Assigns machine IDs to containers, and decides which objects a container declares in each state. A
 * machine keeps its ID, and thus its cordon, from a container's start to its stop.
 */
import { failure, success, type Result } from "#base/result.ts";
import { machineIdOf, type Declared } from "../labels.ts";
import type { Declaration, PublishedMachine } from "../source-update.ts";
import type { ContainerContext } from "./container-address.ts";
import { declareContainer, nameOf, warnAboutLostSettings } from "./container-machine.ts";
import type { Container } from "./docker-engine.ts";
import { declareRequiredRules } from "./settings-labels.ts";

export interface Inspected {
  readonly container: Container;
  readonly imageLabels: Readonly<Record<string, string>>;
  readonly owner: Result<Container, string>;
  readonly state: "started" | "stopping" | "suspended" | "restarting" | "stopped";
}

export class MachineRegistry {
  readonly #context: () => ContainerContext;
  /** The machine of each container that has one, by container ID. */
  readonly #machines: Map<string, PublishedMachine>;
  /** The IDs of those machines. */
  readonly #ids: Set<string>;

  constructor(published: readonly PublishedMachine[], context: () => ContainerContext) {
    this.#context = context;
    this.#machines = new Map(published.map((machine) => [machine.unit, machine]));
    this.#ids = new Set(published.map(({ id }) => id));
  }

  has(containerId: string): boolean {
    return this.#machines.has(containerId);
  }

  /** Releases the ID of a container's machine. */
  delete(containerId: string): void {
    this.#ids.delete(this.#machines.get(containerId)?.id ?? "");
    this.#machines.delete(containerId);
  }

  /** Returns the objects of a container, and assigns or releases its machine ID. */
  declare(
    { container, imageLabels, owner, state }: Inspected,
    isFromEarlierRelease: boolean,
  ): Result<Declared, readonly string[]> {
    const machine = this.#machineOf(container);
    const context = { ...this.#context(), machineId: machine.id, state, isFromEarlierRelease };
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
    if (hasMachine && declared.length > 0) {
      this.#machines.set(container.Id, machine);
      this.#ids.add(machine.id);
    } else this.delete(container.Id);
    const declarations = declared.flatMap((one): Declaration | Declaration[] => {
      if (one.kind === "machines") return hasMachine ? { ...one, instance: machine.instance } : [];
      // A stopping container gives way to a successor that has other settings.
      const isActive = hasMachine && (one.kind !== "apps" || state !== "stopping");
      return isActive ? one : { ...one, isReserved: true };
    });
    const problems =
      complete.ok || state !== "started"
        ? []
        : [...complete.error, ...warnAboutLostSettings(container)];
    const warnings = complete.ok && state !== "stopped" ? complete.value.warnings : [];
    // A rejected container has no declarations, so the app is read from its label.
    const [app, ownerApp] = ["patina.app", "patina.owner"].map((name) => {
      const label = container.Config.Labels?.[name] ?? "";
      return APP_ID.test(label) && label !== imageLabels[name] ? label : undefined;
    });
    const isRejected = !complete.ok && !this.#machines.has(container.Id);
    // An image cannot name the app, so it cannot take another customer's containers out of service.
    if (app !== undefined && isRejected && state !== "stopped" && state !== "stopping") {
      const labels = Object.entries(container.Config.Labels ?? {})
        .filter(([name, value]) => context.allowsSettings === true || imageLabels[name] !== value)
        .map(([name]) => name);
      declarations.push(...declareRequiredRules(app, labels));
    }
    return success({ declarations, warnings, problems, app: app ?? ownerApp });
  }

  /** A running container that was renamed keeps its ID, so its successor of that name needs another. */
  #machineOf(container: Container): PublishedMachine & { readonly instance: string } {
    const known = this.#machines.get(container.Id);
    if (known !== undefined) return { ...known, instance: known.instance ?? instanceOf(container) };
    const idOf = (name: string) => machineIdOf(this.#context().host.node, "docker", name);
    const plain = idOf(nameOf(container));
    const isTaken = this.#ids.has(plain);
    const id = isTaken ? idOf(`${nameOf(container)}:${container.Id.slice(0, 12)}`) : plain;
    return { unit: container.Id, id, instance: instanceOf(container) };
  }

  /** Detects a stop and start between two inspections. A restart by the restart policy is not one. */
  wasRestarted(container: Container): boolean {
    const instance = this.#machines.get(container.Id)?.instance;
    return instance !== undefined && instance !== instanceOf(container) && !container.RestartCount;
  }
}

const APP_ID = /^[\w.:-]{1,128}$/;

function instanceOf({ Id, State }: Container): string {
  return `${Id} ${State.StartedAt ?? ""}`;
}
