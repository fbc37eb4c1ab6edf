/** The interface between a logger and the list of conditions. */

/** One instance of a condition. */
export interface ConditionInstance {
  /** Empty if the condition has only one instance. */
  readonly subject: string;
  readonly message: string;
  /** The number of objects that the message summarizes. */
  readonly count: number;
}

/** Stores the conditions that are raised through a logger. */
export interface ConditionSink<Code extends string = string> {
  /** Adds or updates an instance. Returns true if it is new. */
  raise(code: Code, instance: ConditionInstance): boolean;
  /** Removes one instance, or without `subject` all of them. */
  clear(code: Code, subject?: string): void;
}
