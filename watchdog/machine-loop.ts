/**
 * Drives a state machine with this process's monotonic clock. Outputs are performed immediately,
 * and a timer sends a tick at the state machine's deadline.
 */
import type { StateMachine } from "#base/state-machine.ts";

/** The input that a state machine receives at its deadline. */
interface Tick {
  readonly kind: "tick";
}

export class MachineLoop<Input, Output> {
  readonly #machine: StateMachine<Input | Tick, Output>;
  readonly #perform: (output: Output) => void;
  readonly #keepsAlive: boolean;
  #timer: NodeJS.Timeout | undefined;

  /** If `keepsAlive` is true (the default), the pending timer keeps the process alive. */
  constructor(
    machine: StateMachine<Input | Tick, Output>,
    perform: (output: Output) => void,
    { keepsAlive = true }: { readonly keepsAlive?: boolean } = {},
  ) {
    this.#machine = machine;
    this.#perform = perform;
    this.#keepsAlive = keepsAlive;
  }

  /** Passes an input to the state machine and performs its outputs, which may call `run` again. */
  run(input: Input | Tick): void {
    this.#machine.handle(input, performance.now());
    for (const output of this.#machine.drain()) this.#perform(output);
    this.stop();
    const dueMs = this.#machine.deadlineMs();
    if (dueMs === Infinity) return;
    const waitMs = Math.max(Math.ceil(dueMs - performance.now()), 1);
    this.#timer = setTimeout(() => this.run({ kind: "tick" }), waitMs);
    if (!this.#keepsAlive) this.#timer.unref();
  }

  /** Cancels the pending tick. The next `run` schedules a new one. */
  stop(): void {
    clearTimeout(this.#timer);
  }
}
