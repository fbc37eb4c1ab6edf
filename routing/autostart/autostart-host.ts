/**
 * The worker host side of autostart (starting and stopping machines on demand). It runs one
 * `MachineLifecycle` per machine, all driven by a single timer.
 */
import type { StateMachine } from "#base/state-machine.ts";
import type { ActorId } from "#replica/types.ts";
import type { AutostartMessage } from "./autostart-message.ts";
import {
  type HostContext,
  type HostOutput,
  MachineLifecycle,
  type MachineState,
  type TaskResult,
} from "./machine-lifecycle.ts";
import { TaskSlots } from "./task-slots.ts";

export type { HostOutput, Task, TaskResult } from "./machine-lifecycle.ts";

export type HostInput =
  /** Lists every edge (proxy host) that has a `nodes` row, whether or not it is up. */
  | { readonly kind: "edges"; readonly edges: readonly ActorId[] }
  | ({ readonly kind: "changed" | "written"; readonly machineId: string } & MachineState)
  | { readonly kind: "finished"; readonly machineId: string; readonly result: TaskResult }
  | { readonly kind: "received"; readonly sender: ActorId; readonly message: AutostartMessage }
  | { readonly kind: "tick" };

export class AutostartHost implements StateMachine<HostInput, HostOutput> {
  readonly #context: HostContext;
  readonly #machineById = new Map<string, MachineLifecycle>();
  #dueMs = Infinity;

  constructor(options: Pick<HostContext, "canStop" | "timeoutMs" | "prng">) {
    this.#context = { ...options, outbox: [], edges: [], slots: new TaskSlots() };
  }

  handle(input: HostInput, nowMs: number): void {
    if (input.kind === "tick") return this.#tick(nowMs);
    if (input.kind === "edges") return void (this.#context.edges = input.edges);
    const { machineId } = input.kind === "received" ? input.message : input;
    const machine =
      this.#machineById.get(machineId) ?? new MachineLifecycle(machineId, this.#context);
    switch (input.kind) {
      case "changed":
      case "written":
        machine[input.kind](input, nowMs);
        break;
      case "finished":
        machine.finished(input.result, nowMs);
        break;
      case "received":
        if (input.message.kind === "wake") machine.wake(input.sender, nowMs);
        if (input.message.kind === "usage") machine.usage(input.sender, input.message, nowMs);
    }
    if (machine.isGone) this.#machineById.delete(machineId);
    else this.#machineById.set(machineId, machine);
    this.#dueMs = Math.min(this.#dueMs, machine.dueMs);
  }

  drain(): HostOutput[] {
    return this.#context.outbox.splice(0);
  }

  deadlineMs(): number {
    return Math.ceil(this.#dueMs / TICK_MS) * TICK_MS;
  }

  /** Runs the machines whose deadline has passed. Scans all machines. */
  #tick(nowMs: number): void {
    const all = [...this.#machineById.values()];
    const due = all.filter(({ dueMs }) => dueMs <= nowMs).sort((a, b) => a.dueMs - b.dueMs);
    for (const machine of due.slice(0, MACHINES_PER_TICK_MAX)) machine.tick(nowMs);
    const nextMs = all.reduce((least, { dueMs }) => Math.min(least, dueMs), Infinity);
    this.#dueMs = Math.max(nextMs, nowMs + 1);
  }
}

/**
 * Timer granularity. Usage polls to edges that are sent in the same tick are batched into shared
 * datagrams.
 */
const TICK_MS = 50;
/** Limits one tick to about ten datagrams per edge. */
const MACHINES_PER_TICK_MAX = 128;
