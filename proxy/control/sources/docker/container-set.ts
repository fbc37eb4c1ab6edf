/**
 * Follows the life cycle of containers, and records what each one declares.
 *
 * | Container | Machine | Hostnames |
 * |---|---|---|
 * | running | `started` | declared |
 * | has received a stop signal | `stopping` | declared |
 * | paused | `suspended` | declared |
 * | waiting for its restart policy | `restarting`, without services | declared |
 * | may have lost its address, and cannot be inspected | `stopping`, without services | declared |
 * | created or stopped | none | reserved |
 * | has lost its image and its record | follows its health, until it loses its address | unchanged |
 *
 * Docker gives a stopped container's address to the next container, which may belong to another app.
 * An event can therefore take a container out of service by itself, because an engine that is shutting
 * down still sends events but accepts no requests. Only an inspection returns a container to service.
 */
import { errorText } from "#base/errors.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { failure, type Result } from "#base/result.ts";
import type { AppContainer } from "../../apps/tokens/address-limits.ts";
import { patinaLabels, type Declared } from "../labels.ts";
import type { PublishedMachine } from "../source-update.ts";
import type { UnitSet } from "../unit-set.ts";
import { AddressWatch, type PortProbe } from "./address-watch.ts";
import {
  addressesOf,
  addressOf,
  hostPortsOf,
  ipsOf,
  networkChainOf,
  networkOwnerOf,
  type ContainerContext,
} from "./container-address.ts";
import { declareContainer, hasLabels, nameOf, statusOf } from "./container-machine.ts";
import {
  inheritedLabelsOf,
  withOwnLabels,
  type ContainerRecord,
  type ContainerRecords,
} from "./container-records.ts";
import type { Container, ContainerEvent, DockerEngine } from "./docker-engine.ts";
import { MachineRegistry, type Inspected } from "./machine-registry.ts";
import { isListening, isStopSignal, stopTimeoutMsOf } from "./stop-signals.ts";

interface ContainerSetOptions {
  readonly context: () => ContainerContext;
  readonly engine: DockerEngine;
  readonly units: UnitSet;
  readonly records: ContainerRecords;
  /** The IDs of the containers whose objects an earlier process has published. */
  readonly published: readonly string[];
  readonly machines: readonly PublishedMachine[];
  /** Returns the monotonic time since the boot, which stays valid when Patina restarts. */
  readonly nowMs: () => number;
  /** The result of `readBootId`. */
  readonly boot: string;
  readonly probe?: PortProbe | undefined;
  /** Called when a unit has changed outside of any method call. */
  readonly onChange: () => void;
}

export class ContainerSet {
  /** The IDs of the containers that were stopped at their last inspection. */
  readonly stopped = new Set<string>();
  /** The addresses of the containers that have labels, including rejected ones, by ID. */
  readonly ofApps = new Map<string, AppContainer>();
  /** The IP addresses of the containers without labels, by ID. */
  ipsById = new Map<string, readonly string[]>();
  readonly #options: ContainerSetOptions;
  readonly #machines: MachineRegistry;
  /** The signals that containers have received since their last inspection. */
  readonly #signals = new Map<string, Set<string>>();
  /** The IDs of the other containers on whose network a container depends. */
  readonly #joined = new Map<string, readonly string[]>();
  /** The last known state of each container that has a machine. */
  readonly #last = new Map<string, Inspected>();
  /** The last known name of each container, for messages. */
  readonly #names = new Map<string, string>();
  /** The containers that probably have changed since their last inspection. */
  readonly #outdated = new Set<string>();
  /** The containers that an event has named since their inspection began. */
  readonly #superseded = new Set<string>();
  readonly #watch: AddressWatch;
  readonly #published: ReadonlySet<string>;

  constructor(options: ContainerSetOptions) {
    this.#options = options;
    this.#published = new Set(options.published);
    this.#machines = new MachineRegistry(options.machines, options.context);
    this.#watch = new AddressWatch((id) => {
      this.#withdraw(id, "its port was closed");
      options.onChange();
    }, options.probe);
    for (const [id, { last, stop, inherited }] of options.records.byId) {
      if (last === undefined || !this.#machines.has(id)) continue;
      const imageLabels = inheritedLabelsOf(last.container, inherited);
      this.#last.set(id, { container: last.container, imageLabels, ...WITHDRAWN });
      if (last.boot !== options.boot || last.address === undefined || stop) this.#outdated.add(id);
    }
  }

  /** Applies an event, and returns the IDs of the containers that must be inspected. */
  handleEvent({ id, action, signal }: ContainerEvent): string[] {
    if (signal !== undefined) this.#signals.getOrInsertComputed(id, () => new Set()).add(signal);
    // The signals were meant for the previous process, and the next one can start without an event.
    if (action === "start" || EXITS.test(action)) this.#signals.delete(id);
    if (action === "start") delete this.#options.records.byId.get(id)?.stop;
    const dependents = [...this.#joined].filter(([, owners]) => owners.includes(id));
    const ids = [id, ...dependents.map(([dependent]) => dependent)];
    for (const one of ids) {
      if (EXITS.test(action)) for (const byId of [this.ofApps, this.ipsById]) byId.delete(one);
      if (EXITS.test(action)) this.#withdraw(one);
      else if (DISRUPTIONS.test(action) && this.#machines.has(one)) this.#outdated.add(one);
      else if (signal === undefined) continue;
      this.#superseded.add(one);
    }
    if (signal !== undefined) this.#applySignal(id, signal);
    return ids;
  }

  /** Records that the engine is unreachable, so that events may be missed from now on. */
  handleDisconnect(): void {
    // A container may start again unnoticed, and the signals must not apply to its next process.
    this.#signals.clear();
    this.#superseded.clear();
    for (const id of this.#options.units.names) this.#distrust(id);
  }

  close(): void {
    this.#watch.clear();
  }

  /**
   * Inspects containers and updates their units. A container in `suspect` stays as it is if the
   * engine does not know it. Never rejects, so that one container cannot block the others.
   */
  async update(ids: readonly string[], suspect?: ReadonlySet<string>): Promise<void> {
    const found: Inspected[] = [];
    const missing: string[] = [];
    const inspect = async (id: string): Promise<void> => {
      this.#superseded.delete(id);
      try {
        const inspected = await this.#inspect(id, suspect?.has(id) === true);
        if (inspected === null) missing.push(id);
        else if (inspected !== "unreadable") found.push(inspected);
      } catch (error) {
        this.#distrust(id);
        const isWithdrawn = this.#last.has(id) && this.#addressOf(id) === undefined;
        const effect = isWithdrawn
          ? "gets no requests until it can be inspected"
          : "cannot be inspected, and is left as it is";
        const name = this.#names.get(id) ?? id.slice(0, 12);
        this.#options.units.keep(
          id,
          `container ${name} ${effect}: ${errorText(error)}; ${ENGINE_FIX}`,
        );
      }
    };
    for (let at = 0; at < ids.length; at += CONCURRENCY)
      await Promise.all(ids.slice(at, at + CONCURRENCY).map(inspect));
    for (const id of missing) this.#forget(id);
    // The event that has superseded an inspection also causes another one.
    const current = found.filter(
      ({ container, state }) => state === "stopped" || !this.#superseded.has(container.Id),
    );
    // Release machine IDs first, because a new container may have the name of a stopped one.
    for (const { container, state } of current)
      if (state === "stopped" || this.#machines.wasRestarted(container))
        this.#machines.delete(container.Id);
    for (const one of current) {
      const { Id } = one.container;
      this.#outdated.delete(Id);
      this.#watch.delete(Id);
      this.#apply(one);
      if (one.state === "stopped") this.stopped.add(Id);
    }
    const taken = new Set(current.map(({ container }) => this.#addressOf(container.Id)));
    for (const id of this.#watch.holdersOf(taken))
      this.#withdraw(id, "another container has its address");
  }

  /** Handles a container that cannot be inspected. It stays in service until there is a sign of change. */
  #distrust(id: string): void {
    const address = this.#addressOf(id);
    const known = this.ofApps.get(id);
    // A container without a machine has no port to watch, so its address could change hands unnoticed.
    if (known !== undefined && address === undefined)
      this.ofApps.set(id, { ...known, isUnconfirmed: true });
    if (this.#outdated.has(id)) this.#withdraw(id, "it may have stopped or moved");
    else if (address !== undefined) this.#watch.add(id, address);
  }

  /** Removes a container's address from its machine. With a `reason`, also reports a problem. */
  #withdraw(id: string, reason?: string): void {
    const last = this.#last.get(id);
    if (!this.#machines.has(id)) return;
    this.#outdated.delete(id);
    this.#watch.delete(id);
    if (last === undefined) this.#options.units.setAddress(id, null);
    else this.#apply({ ...last, ...WITHDRAWN });
    if (last === undefined || reason === undefined) return;
    const effect = "gets no requests until Docker confirms its address";
    this.#options.units.keep(
      id,
      `container ${nameOf(last.container)} ${effect}, because ${reason}`,
    );
  }

  #applySignal(id: string, signal: string): void {
    const [last, record] = [this.#last.get(id), this.#options.records.byId.get(id)];
    if (last === undefined || record === undefined || !isStopSignal(signal, last.container)) return;
    record.stop = { startedAt: last.container.State.StartedAt ?? "", atMs: this.#options.nowMs() };
    if (last.state !== "restarting") this.#apply({ ...last, state: "stopping" });
  }

  #apply(inspected: Inspected): void {
    const { units, records, boot } = this.#options;
    const { container } = inspected;
    const record = records.byId.get(container.Id);
    const declared = this.#machines.declare(
      inspected,
      record !== undefined && record.isStrict !== true,
    );
    this.#names.set(container.Id, nameOf(container));
    units.set(container.Id, `container ${nameOf(container)}`, declared);
    const ofApp = appContainerOf(inspected, declared);
    if (ofApp === null) this.ofApps.delete(container.Id);
    else this.ofApps.set(container.Id, ofApp);
    this.#last.delete(container.Id);
    delete record?.last;
    if (record === undefined || !this.#machines.has(container.Id)) return;
    this.#last.set(container.Id, inspected);
    record.last = { container: withOwnLabels(container), address: addressIn(declared), boot };
  }

  #addressOf(id: string): string | undefined {
    const { records, units } = this.#options;
    return records.byId.get(id)?.last?.address ?? units.addressOf(id);
  }

  /** Returns null if the container does not exist or declares nothing. */
  async #inspect(id: string, isSuspect: boolean): Promise<Inspected | "unreadable" | null> {
    const { engine, records } = this.#options;
    this.stopped.delete(id);
    const container = await engine.inspect(id);
    if (container === null && isSuspect) throw new Error("Docker reports no containers at all");
    if (container === null || hasLabels(container.Config.Labels)) this.ipsById.delete(id);
    else this.ipsById.set(id, ipsOf(container));
    if (container === null || !hasLabels(container.Config.Labels)) return null;
    const { Running, Paused, Restarting } = container.State;
    const state = Restarting
      ? "restarting"
      : Paused
        ? "suspended"
        : Running
          ? "started"
          : "stopped";
    const signals = new Set(this.#signals.get(id));
    const isSignalled = signals.values().some((one) => isStopSignal(one, container));
    const record = records.byId.get(id) ?? (await this.#createRecord(container));
    // Deploy tools leave many stopped containers behind, whose images are deleted.
    if (record === null && state === "stopped" && !this.#published.has(id)) return null;
    const hasNetwork = state === "started" || state === "suspended";
    const chain = hasNetwork ? await networkChainOf(container, engine) : [container];
    if (chain.length === 1) this.#joined.delete(id);
    else
      this.#joined.set(
        id,
        chain.slice(1).map(({ Id }) => Id),
      );
    const owner = networkOwnerOf(chain);
    if (owner.ok) await this.#options.context().relay?.examine(addressesOf(owner.value), engine);
    if (record === null) {
      this.#keepUnreadable(container, hasNetwork && !isSignalled && owner.ok ? owner.value : null);
      return "unreadable";
    }
    const imageLabels = inheritedLabelsOf(container, record.inherited);
    const inspected: Inspected = { container, imageLabels, owner, state };
    const startedAt = container.State.StartedAt ?? "";
    // Signals that have arrived meanwhile are left for the next inspection.
    if (this.#signals.get(id)?.size === signals.size) this.#signals.delete(id);
    if (isSignalled) record.stop = { startedAt, atMs: this.#options.nowMs() };
    if (!hasNetwork || record.stop?.startedAt !== startedAt) delete record.stop;
    if (record.stop !== undefined && (await this.#hasSurvived(inspected, record.stop.atMs)))
      delete record.stop;
    return record.stop === undefined ? inspected : { ...inspected, state: "stopping" };
  }

  /**
   * Leaves the objects of a container without an image and a record as they are, and reports its address
   * and health. `owner` is null if it has no address.
   */
  #keepUnreadable(container: Container, owner: Container | null): void {
    const { units, context } = this.#options;
    const { Id, Config } = container;
    // Labels from the image can only make the address differ from the published one.
    const labels = patinaLabels(Object.entries(Config.Labels ?? {}));
    const found = owner && addressOf({ container, owner }, labels, context());
    const address = found?.ok === true ? joinHostPort(found.value.host, found.value.port) : null;
    this.#names.set(Id, nameOf(container));
    if (this.#machines.has(Id) && !this.#superseded.has(Id)) {
      this.#outdated.delete(Id);
      this.#watch.delete(Id);
      units.setAddress(Id, address === null ? null : { address, status: statusOf(container) });
    }
    const effect = this.#published.has(Id)
      ? "cannot be updated, and gets no more requests once it stops or its address changes"
      : "is not published";
    const reason = `its image ${container.Image} does not exist; recreate the container`;
    units.keep(Id, `container ${nameOf(container)} ${effect}: ${reason}`);
  }

  /** Returns null if the image no longer exists, so that its labels cannot be told from the operator's. */
  async #createRecord(container: Container): Promise<ContainerRecord | null> {
    const ofImage = await this.#options.engine.imageLabels(container);
    if (ofImage === null) return null;
    const inherited = Object.entries(container.Config.Labels ?? {})
      .filter(([name, value]) => ofImage[name] === value && hasLabels({ [name]: value }))
      .map(([name]) => name);
    const { records } = this.#options;
    const isStrict = !this.#published.has(container.Id);
    return records.byId.getOrInsert(container.Id, { inherited, isStrict });
  }

  /** `docker stop --time` can outlast the container's own timeout, so it must also still be listening. */
  async #hasSurvived({ container, imageLabels, owner }: Inspected, atMs: number): Promise<boolean> {
    const { context, nowMs } = this.#options;
    // A record of 0.7 or earlier has a Unix time, which is far ahead of this clock.
    if (Math.abs(nowMs() - atMs) < stopTimeoutMsOf(container) || !owner.ok) return false;
    const address = addressIn(
      declareContainer(container, imageLabels, {
        ...context(),
        owner: owner.value,
        isFromEarlierRelease: true,
      }),
    );
    return address === undefined || (await isListening(address));
  }

  #forget(id: string): void {
    const { units, records } = this.#options;
    for (const byId of [units, records.byId, this.#machines, this.#signals, this.#joined])
      byId.delete(id);
    for (const byId of [this.#last, this.#names, this.#outdated, this.#watch, this.ofApps])
      byId.delete(id);
  }
}

function addressIn(declared: Result<Declared, unknown>): string | undefined {
  const machine = declared.ok ? declared.value.declarations[0]?.document : undefined;
  return machine && "services" in machine ? machine.services[0]?.address : undefined;
}

function appContainerOf(
  { owner, state }: Inspected,
  declared: Result<Declared, unknown>,
): AppContainer | null {
  const app = (declared.ok ? declared.value.app : undefined) ?? null;
  if (!owner.ok || state === "stopped" || state === "restarting") return null;
  const ips = ipsOf(owner.value);
  const ports = hostPortsOf(owner.value);
  const address = addressIn(declared);
  if (address !== undefined && owner.value.HostConfig?.NetworkMode === "host")
    ports.push({ host: "", port: splitHostPort(address).port });
  return { app, ips, ports };
}

const CONCURRENCY = 8;
const ENGINE_FIX = 'check with "docker ps" that the engine responds, and start it if it is stopped';
const WITHDRAWN = { state: "stopping", owner: failure("its address is unconfirmed") } as const;
/** The events after which a container has no address. */
const EXITS = /^(?:died?|destroy|remove)$/;
/** The events after which a container may have another address, or be unable to serve. */
const DISRUPTIONS = /^(?:(?:re)?start|stop|pause|disconnect|health_status: unhealthy)$/;
