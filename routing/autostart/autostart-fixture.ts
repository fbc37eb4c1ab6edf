/**
 * Simulates the worker hosts and edges of one app in virtual time, using the production state
 * machines and routing tables. Each host has one machine with the same name as the host. Datagrams
 * can be lost, delayed and reordered. Row changes are delayed but stay in order per host.
 */
import { DelayQueue } from "#base/delay-queue.ts";
import { assert } from "#base/errors.ts";
import { createPrng, type Prng } from "#base/prng.ts";
import { RoutingTable } from "../routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent, settingsRow } from "../rows-fixture.ts";
import { allocateSharedTable } from "../table/shared-table.ts";
import { NO_STEERING } from "../pick/steering.ts";
import { chooseToWake } from "./wake-choice.ts";
import { AutostartClient, type ClientInput } from "./autostart-client.ts";
import { AutostartHost, type HostInput, type HostOutput, type Task } from "./autostart-host.ts";
import type { Send } from "./autostart-message.ts";

interface SimHost {
  readonly id: string;
  core: AutostartHost;
  state: string;
  updatedAt: number;
  isRunning: boolean;
  isStopping: boolean;
  open: number;
  usedMs: number;
}

interface SimEdge {
  readonly id: string;
  readonly table: RoutingTable;
  readonly client: AutostartClient;
  readonly lastRowMsByHost: Map<string, number>;
  /** Duration of each waiting request, in milliseconds. */
  readonly waiting: number[];
  /** Whether all datagrams to and from this edge are dropped. */
  isSilent: boolean;
}

export const NO_FAULTS = { loss: 0, datagramMs: 5, rowMs: 10, hookFailure: 0 };

export class AutostartWorld {
  readonly prng: Prng;
  readonly hosts: SimHost[];
  readonly edges: SimEdge[];
  /** Log of the hooks that ran and the state transitions that occurred. */
  readonly events: string[] = [];
  faults = NO_FAULTS;
  #nowMs = 0;
  readonly #minimum: number;
  readonly #queue = new DelayQueue<() => void>();

  constructor({ seed = 1, hosts = 1, minimum = 0, state = "started" }) {
    this.prng = createPrng(seed);
    this.#minimum = minimum;
    this.edges = ["e0", "e1"].map((id) => createEdge(id, minimum));
    this.hosts = Array.from({ length: hosts }, (_, at) => ({
      id: `m${at}`,
      core: this.#createCore(),
      state,
      updatedAt: 1,
      isRunning: state === "started",
      isStopping: false,
      open: 0,
      usedMs: 0,
    }));
    for (const host of this.hosts) {
      const node = rowOf("nodes", [host.id], { id: host.id, actor_id: host.id, kind: "worker" });
      const rows = [node, ...machineRows(host.id), rowOfMachine(host)];
      for (const { table } of this.edges) table.apply(rowsEvent(rows));
      this.#deliverRow(host, "changed");
    }
  }

  get running(): number {
    return this.hosts.filter(({ isRunning }) => isRunning).length;
  }

  run(forMs: number, isDone = () => false): void {
    for (const endMs = this.#nowMs + forMs; this.#nowMs < endMs && !isDone();) {
      const nowMs = (this.#nowMs += STEP_MS);
      for (let due = this.#queue.take(nowMs); due; due = this.#queue.take(nowMs)) due();
      for (const host of this.hosts) {
        if (host.core.deadlineMs() <= nowMs) this.#runHost(host, { kind: "tick" });
      }
      for (const edge of this.edges) {
        if (edge.client.deadlineMs() <= nowMs) this.#runClient(edge, { kind: "tick" });
        this.#serve(edge);
      }
    }
  }

  /** Restarts a host's agent, which loses its in-memory state. A hook that is running continues. */
  restart(host: SimHost): void {
    this.events.push(`restart while ${host.state}`);
    host.core = this.#createCore();
    this.#deliverRow(host, "changed");
  }

  /** Simulates the platform writing a machine's state. */
  publish(host: SimHost, state: string): void {
    this.#commit(host, state);
    this.#deliverRow(host, "changed");
  }

  #createCore(): AutostartHost {
    const core = new AutostartHost({ canStop: true, timeoutMs: HOOK_MS * 2, prng: this.prng });
    core.handle({ kind: "edges", edges: this.edges.map(({ id }) => id) }, this.#nowMs);
    return core;
  }

  #serve(edge: SimEdge): void {
    const { table, waiting } = edge;
    while (waiting.length > 0) {
      const { candidate } = table.pick("a.test", [], this.#nowMs);
      if (candidate === null) return this.#wake(edge);
      const host = this.hosts.find(({ id }) => id === candidate.machineId);
      assert(host?.isRunning === true, "a request was routed to a machine that is not running");
      assert(table.started(candidate), "the picked candidate rejected the request");
      host.open += 1;
      this.#queue.push(this.#nowMs + (waiting.shift() ?? 0), () => {
        table.finished(candidate);
        host.open -= 1;
        host.usedMs = this.#nowMs;
      });
    }
  }

  #wake(edge: SimEdge): void {
    const machines = edge.table.reader.dormantMachines("a.test", this.#nowMs);
    const chosen = chooseToWake(machines, { steering: NO_STEERING, excluded: [] });
    if (chosen === null) return;
    const { machineId, appId, cell } = chosen.candidate;
    const generation = edge.table.reader.cells.generationOf(cell);
    this.#runClient(edge, { kind: "wake", machineId, appId, cell, generation, host: chosen.host });
  }

  #runClient({ id, client, table }: SimEdge, input: ClientInput): void {
    client.handle(input, this.#nowMs);
    for (const output of client.drain()) {
      if (output.kind === "send") this.#send(id, output);
      else if (output.kind !== "ready") {
        this.events.push(output.kind);
        for (const [cell, generation] of output.cells)
          table.reader.cells.refuseStart(cell, generation, this.#nowMs + 500);
      }
    }
  }

  #deliverRow(host: SimHost, kind: "changed" | "written"): void {
    const { id: machineId, state, updatedAt } = host;
    this.#runHost(host, { kind, machineId, appId: "a", state, updatedAt });
  }

  #runHost(host: SimHost, input: HostInput): void {
    host.core.handle(input, this.#nowMs);
    for (const output of host.core.drain()) this.#perform(host, output);
  }

  #perform(host: SimHost, output: HostOutput): void {
    if (output.kind === "send") return this.#send(host.id, output);
    if (output.kind === "run") return this.#runTask(host, output.task);
    if (output.kind !== "write") return void this.events.push(output.kind);
    const { core } = host;
    this.#within(2 * STEP_MS, () => {
      if (host.core !== core) return;
      if (output.from.some((state) => state === host.state)) this.#commit(host, output.state);
      this.#deliverRow(host, "written");
    });
  }

  #runTask(host: SimHost, task: Task): void {
    const { core } = host;
    this.events.push(task);
    const fails = this.prng.next() < this.faults.hookFailure;
    if (task === "stop" && host.state === "autostopping") {
      assert(host.open === 0, "a machine with an in-flight request was stopped");
      assert(
        this.#nowMs - host.usedMs >= STOP_AFTER_MS,
        "a machine was stopped before its idle timeout",
      );
      assert(this.running > this.#minimum, "a stop violated min_machines_running");
      host.isStopping = true;
      host.isRunning = fails && this.prng.next() < 0.5;
    }
    const isStart = task === "start" || task === "repeat-start";
    assert(!isStart || !host.isStopping, "a machine was started before its stop hook finished");
    this.#within(HOOK_MS, () => {
      if (task === "stop") host.isStopping = false;
      if (host.core !== core) return;
      if (isStart) host.isRunning ||= !fails;
      const isOk = task === "stop" ? !fails : host.isRunning;
      this.#runHost(host, { kind: "finished", machineId: host.id, result: isOk ? "ok" : "failed" });
    });
  }

  #commit(host: SimHost, state: string): void {
    this.events.push(`${host.state} -> ${state}`);
    host.state = state;
    host.updatedAt += 1;
    const event = rowsEvent([rowOfMachine(host)]);
    for (const { table, lastRowMsByHost } of this.edges) {
      const earliestMs = (lastRowMsByHost.get(host.id) ?? 0) + 1;
      const atMs = Math.max(earliestMs, this.#nowMs + this.prng.below(this.faults.rowMs));
      lastRowMsByHost.set(host.id, atMs);
      this.#queue.push(atMs, () => table.apply(event));
    }
  }

  #send(sender: string, { target, message }: Send): void {
    const edge = this.edges.find(({ id }) => id === sender || id === target);
    const host = this.hosts.find(({ id }) => id === target);
    if (edge?.isSilent !== false || this.prng.next() < this.faults.loss) return;
    this.#within(this.faults.datagramMs, () => {
      if (host) return this.#runHost(host, { kind: "received", sender, message });
      if (message.kind !== "poll")
        return this.#runClient(edge, { kind: "received", sender, message });
      const usage = { ...message, ...edge.table.autostart.usageOf(message.machineId, this.#nowMs) };
      this.#send(edge.id, { kind: "send", target: sender, message: { ...usage, kind: "usage" } });
    });
  }

  #within(delayMs: number, action: () => void): void {
    this.#queue.push(this.#nowMs + 1 + this.prng.below(delayMs), action);
  }
}

function createEdge(id: string, minimum: number): SimEdge {
  const size = { bytesMax: 2 ** 18, servicesMax: 16, hostsMax: 16, readers: 1 };
  const shared = allocateSharedTable({ ...size, salt: [1, 2] });
  const table = new RoutingTable({ standpoint: { region: "ams" }, shared });
  const stopping = { auto_stop_after_ms: STOP_AFTER_MS, min_machines_running: minimum };
  table.apply(rowsEvent([hostnameRow(), settingsRow({ auto_start_machines: true, ...stopping })]));
  const client = new AutostartClient();
  return { id, table, client, lastRowMsByHost: new Map(), waiting: [], isSilent: false };
}

function rowOfMachine({ id, state, updatedAt }: SimHost) {
  const row = { id, app_id: "a", node_id: id, region: "ams", state, updated_at: updatedAt };
  return rowOf("machines", [id], row);
}

const STEP_MS = 20;
const STOP_AFTER_MS = 1_000;
const HOOK_MS = 600;
