/**
 * Simulates restricted hosts and members in virtual time, with the production state machines.
 *
 * The rows merge as in cr-sqlite: a higher causal length wins, then a higher column version, then the
 * greater value. A machine has two rows that merge independently, like a machine and its service.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import type { HostedMachine, HostedOutcome } from "#model/rows/hosted-machine.ts";
import { LeaseKeeper } from "./lease-keeper.ts";
import { type Lease, LeaseBook } from "./leases.ts";
import { MachineMirror, type MirrorWrite, WriteBudget } from "./machine-mirror.ts";
import { type ChoiceInput, MemberChoice } from "./member-choice.ts";

export class World {
  readonly prng: Prng;
  readonly members: SimMember[];
  nowMs = 0;
  /** Returns the delay of a write on its way from one member to another. */
  gossipDelayMs = (_from: SimMember): number => 5 + this.prng.below(200);
  readonly #events = new Map<number, (() => void)[]>();

  constructor(seed: number, names = ["a", "b", "c"]) {
    this.prng = createPrng(seed);
    this.members = names.map((name) => new SimMember(this, name));
  }

  /** The number of transactions that all members have committed. */
  get writes(): number {
    return this.members.reduce((sum, { writes }) => sum + writes, 0);
  }

  after(delayMs: number, work: () => void): void {
    this.#events.getOrInsert(this.nowMs + Math.max(Math.ceil(delayMs), 1), []).push(work);
  }

  every(periodMs: number, work: () => void): void {
    this.after(periodMs, () => {
      work();
      this.every(periodMs, work);
    });
  }

  run(durationMs: number): void {
    for (const endMs = this.nowMs + durationMs; this.nowMs < endMs;) {
      this.nowMs += 1;
      for (const work of this.#events.get(this.nowMs) ?? []) work();
      this.#events.delete(this.nowMs);
    }
  }
}

interface Row {
  readonly causalLength: number;
  readonly version: number;
  readonly value: number;
}

interface Connection {
  readonly host: SimHost;
  readonly link: number;
  readonly member: SimMember;
  /** Whether packets are dropped silently. */
  isCut: boolean;
}

export class SimMember {
  readonly name: string;
  readonly book = new LeaseBook();
  writes = 0;
  isUp = true;
  isImpaired = false;
  session: { connection: Connection; mirror: MachineMirror; hasPing: boolean } | null = null;
  readonly #world: World;
  readonly #rows = new Map<string, Row>();
  readonly #budget = new WriteBudget(QUOTAS);
  #keeper: LeaseKeeper;
  #leaseArrivesMs = 0;

  constructor(world: World, name: string) {
    this.#world = world;
    this.name = name;
    this.#keeper = this.#createKeeper();
    world.after(world.prng.below(1_000), () => world.every(1_000, () => this.#tick()));
  }

  /** Returns the value of each live row. */
  contents(): Record<string, number> {
    const live = [...this.#rows].filter(([, row]) => row.causalLength % 2 === 1);
    return Object.fromEntries(live.map(([key, { value }]) => [key, value]));
  }

  kill(): void {
    if (this.session) this.session.connection.isCut = true;
    this.isUp = false;
    this.session = null;
  }

  restart(): void {
    this.kill();
    [this.isUp, this.#keeper] = [true, this.#createKeeper()];
    this.#keeper.leasesChanged();
  }

  hello(connection: Connection, instance: string): void {
    const { isCertified } = connection.host;
    const admission = this.#keeper.open({ instance, isCertified, rttMs: 1 }, this.#world.nowMs);
    const { host, link } = connection;
    if (admission.kind !== "accepted") {
      const redirect = admission.kind === "duplicate" ? admission.member : undefined;
      return host.toHost(connection, () => host.closed(link, redirect));
    }
    this.#notifyClosed();
    this.session = { connection, mirror: new MachineMirror(QUOTAS, this.#budget), hasPing: false };
    this.#write();
    host.toHost(connection, () => host.welcomed(connection));
  }

  receive(connection: Connection, work: (mirror: MachineMirror) => void): void {
    if (this.session?.connection !== connection) return;
    this.#keeper.received();
    work(this.session.mirror);
    this.#write();
  }

  close(connection = this.session?.connection): void {
    if (this.session === null || this.session.connection !== connection) return;
    this.#notifyClosed();
    this.session = null;
    this.#keeper.closed({ isFinal: false });
  }

  storedIds(): string[] {
    return [...new Set(Object.keys(this.contents()).map((key) => key.split("/")[0] ?? ""))];
  }

  #notifyClosed(): void {
    const connection = this.session?.connection;
    connection?.host.toHost(connection, () => connection.host.closed(connection.link));
  }

  #createKeeper(): LeaseKeeper {
    const isMemberUp = (name: string) =>
      this.#world.members.some((one) => one.name === name && one.isUp);
    return new LeaseKeeper({ host: HOST, self: this.name, book: this.book, isMemberUp });
  }

  #tick(): void {
    if (!this.isUp) return;
    if (this.#keeper.tick()) this.close();
    const { session, isImpaired } = this;
    if (session !== null) {
      const { connection, mirror } = session;
      this.#budget.tick();
      const isNew = !session.hasPing;
      if (isNew) mirror.pingSent();
      session.hasPing = true;
      connection.host.toHost(connection, () => {
        connection.host.run({ kind: "ping", link: connection.link, isImpaired });
        connection.host.toMember(connection, () =>
          this.receive(connection, () => {
            if (isNew) mirror.pongReceived();
            this.#keeper.measured(1);
            session.hasPing &&= !isNew;
          }),
        );
      });
    }
    this.#write();
  }

  #write(): void {
    const lease = this.#keeper.unwritten;
    if (lease !== null) this.#writeLease(lease);
    const mirror = this.session?.mirror;
    for (let write = mirror?.nextWrite(); mirror && write; write = mirror.nextWrite()) {
      mirror.written(write, this.#writeMachine(write), 2);
      mirror.drainResults();
    }
  }

  /** The versions of one row apply in order, whichever arrives first. */
  #writeLease(lease: Lease): void {
    const world = this.#world;
    this.writes += 1;
    this.book.set(HOST, this.name, lease, world.nowMs);
    this.#leaseArrivesMs = Math.max(this.#leaseArrivesMs, world.nowMs + world.gossipDelayMs(this));
    world.after(this.#leaseArrivesMs - world.nowMs, () => {
      for (const other of world.members.filter((one) => one !== this)) {
        other.book.set(HOST, this.name, lease, world.nowMs);
        if (other.#keeper.leasesChanged()) other.close();
      }
    });
  }

  #writeMachine({ id, machine, mayInsert, mayUpdate }: MirrorWrite): HostedOutcome {
    const stored = this.contents();
    const wanted = machine?.updatedAtMs;
    const keys = [id, `${id}/web`].filter((key) => stored[key] !== wanted);
    if (keys.length === 0) return "unchanged";
    const outcome = machine === null ? "deleted" : id in stored ? "updated" : "inserted";
    if (outcome === "inserted" ? !mayInsert : outcome === "updated" && !mayUpdate) return "delayed";
    this.writes += 1;
    for (const key of keys) {
      const { causalLength = 0, version = 0 } = this.#rows.get(key) ?? {};
      const row =
        key in stored && wanted !== undefined
          ? { causalLength, version: version + 1, value: wanted }
          : { causalLength: causalLength + 1, version: 1, value: wanted ?? 0 };
      this.#merge(key, row);
      for (const other of this.#world.members)
        this.#world.after(this.#world.gossipDelayMs(this), () => other.#merge(key, row));
    }
    return outcome;
  }

  #merge(key: string, row: Row): void {
    const old = this.#rows.get(key) ?? { causalLength: 0, version: 0, value: 0 };
    const order =
      row.causalLength - old.causalLength || row.version - old.version || row.value - old.value;
    if (order <= 0) return;
    this.#rows.set(key, row);
    this.session?.mirror.touched(key.split("/")[0] ?? "");
  }
}

/** One run of a restricted host's agent. Each machine's content is a number. */
export class SimHost {
  readonly machines: Map<string, number>;
  current: Connection | null = null;
  isCertified = true;
  /** The members that this host cannot reach. */
  readonly blocked = new Set<SimMember>();
  readonly #world: World;
  readonly #instance: string;
  readonly #choice: MemberChoice;
  readonly #near: readonly string[];
  readonly #connections = new Map<number, Connection>();
  #isStopped = false;

  /** `near` names the members in the host's region. */
  constructor(world: World, machines: Iterable<[string, number]> = [], near = ["a", "b", "c"]) {
    this.#world = world;
    this.machines = new Map(machines);
    this.#instance = String(world.prng.next());
    this.#choice = new MemberChoice(world.prng);
    this.#near = near;
    const members = world.members.map(({ name }) => ({
      address: name,
      isNear: near.includes(name),
    }));
    this.run({ kind: "members", members });
    world.every(50, () => {
      if (this.#choice.deadlineMs() <= world.nowMs) this.run({ kind: "tick" });
    });
  }

  /** Returns the rows that the cluster must have for this host's list. */
  expected(): Record<string, number> {
    const rows = [...this.machines].flatMap(([id, value]) => [
      [id, value],
      [`${id}/web`, value],
    ]);
    return Object.fromEntries(rows);
  }

  /** Sets a machine, or deletes it if `value` is null. */
  set(id: string, value: number | null): void {
    if (value === null) this.machines.delete(id);
    else this.machines.set(id, value);
    if (this.current !== null) this.#sendMachine(this.current, id);
  }

  /** Stops the agent. With `isSilent`, as after a power failure, the member is not notified. */
  stop({ isSilent = false } = {}): void {
    for (const connection of this.#connections.values()) {
      connection.isCut ||= isSilent;
      this.#close(connection.link);
    }
    this.#isStopped = true;
  }

  run(input: ChoiceInput): void {
    if (this.#isStopped) return;
    this.#choice.handle(input, this.#world.nowMs);
    for (const output of this.#choice.drain()) {
      const connection = this.#connections.get(output.link);
      if (output.kind === "dial") this.#dial(output.link, output.address);
      else if (output.kind === "close") this.#close(output.link);
      else if (connection)
        this.toMember(connection, () => connection.member.hello(connection, this.#instance));
    }
  }

  welcomed(connection: Connection): void {
    this.current = connection;
    for (const id of this.machines.keys()) this.#sendMachine(connection, id);
    const { member } = connection;
    this.toMember(connection, () =>
      member.receive(connection, (mirror) => mirror.listed(member.storedIds())),
    );
  }

  closed(link: number, redirect?: string): void {
    this.#close(link);
    this.run({ kind: "closed", link, redirect });
  }

  toHost(connection: Connection, work: () => void): void {
    this.toMember(connection, () => this.#connections.has(connection.link) && work());
  }

  toMember(connection: Connection, work: () => unknown): void {
    connection.isCut ||= this.blocked.has(connection.member) || !connection.member.isUp;
    if (!connection.isCut) this.#world.after(LATENCY_MS, () => connection.member.isUp && work());
  }

  #dial(link: number, address: string): void {
    const member = this.#world.members.find(({ name }) => name === address) as SimMember;
    const connection = { host: this, link, member, isCut: false };
    this.#connections.set(link, connection);
    const offer = { link, isNear: this.#near.includes(address), isImpaired: member.isImpaired };
    this.toHost(connection, () => this.run({ kind: "offer", ...offer }));
  }

  #close(link: number): void {
    const connection = this.#connections.get(link);
    if (connection === undefined) return;
    this.#connections.delete(link);
    if (this.current === connection) this.current = null;
    this.toMember(connection, () => connection.member.close(connection));
  }

  #sendMachine(connection: Connection, id: string): void {
    const value = this.machines.get(id);
    const machine = value === undefined ? null : machineOf(id, value);
    this.toMember(connection, () =>
      connection.member.receive(connection, (mirror) =>
        mirror.update({ id, seq: 1, machine, problem: null }),
      ),
    );
  }
}

export function machineOf(id: string, updatedAtMs: number): HostedMachine {
  const parts = { services: [], checks: [] };
  return {
    id,
    appId: "app",
    region: "",
    state: "started",
    isCordoned: false,
    updatedAtMs,
    ...parts,
  };
}

export const HOST = "r";
const QUOTAS = { machinesMax: 100, rowsPerSecond: 20 };
const LATENCY_MS = 5;
