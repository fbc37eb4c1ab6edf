/**
 * The interface of Patina's sans-I/O state machines, which contain the protocol logic and have no
 * I/O, clock or randomness of their own.
 *
 * Time, randomness and received bytes are passed in as arguments. Sends, timers, writes and
 * notifications are returned as values. In production, a driver runs the state machine with real
 * sockets and one timer. The simulator runs the same state machine in virtual time.
 *
 * Storage is an output too, because better-sqlite3 would block the event loop. A state machine
 * emits a request such as `apply`, and continues when `applied` arrives, so the simulator can crash
 * a replica between the two. With promises, the runtime would decide the order of events, and a
 * seed would not reproduce a simulation.
 */

/** A state machine that returns its side effects as values. */
export interface StateMachine<Input, Output> {
  /**
   * Processes one input at monotonic time `nowMs`. It is synchronous and performs no I/O. Invalid
   * data from a peer is counted and never causes an exception.
   */
  handle(input: Input, nowMs: number): void;
  /**
   * Removes and returns the effects queued since the last call, in the order they must be
   * performed.
   */
  drain(): Output[];
  /**
   * Returns the monotonic time at which `handle({ kind: "tick" })` is next due, or `Infinity` if no
   * tick is needed.
   */
  deadlineMs(): number;
}
