/**
 * Recomputes only what a change affects, like a spreadsheet. Data lives in tables, and a task derives new
 * rows from them. The tracker records which rows and groups each task has read, and runs the task again when
 * one of them changes. Writing an equal value is not a change, so most changes stop after one step.
 */

/** A kind of task. There is one task for each ID. */
export interface Stage {
  /** Returns false if the task's subject no longer exists, so that the tracker can forget the task. */
  readonly run: (id: string) => boolean;
  readonly dirty: Set<string>;
  readonly tasks: Map<string, Task>;
}

interface Task {
  readonly stage: Stage;
  readonly id: string;
  readonly reads: Set<string>;
}

export class Tracker {
  readonly #stages: Stage[] = [];
  readonly #readers = new Map<string, Set<Task>>();
  #current: Task | null = null;

  /** Adds a stage. Its tasks may read only what earlier stages write. */
  addStage(run: Stage["run"]): Stage {
    const stage = { run, dirty: new Set<string>(), tasks: new Map<string, Task>() };
    this.#stages.push(stage);
    return stage;
  }

  recordRead(fact: string): void {
    if (this.#current === null) return;
    this.#current.reads.add(fact);
    this.#readers.getOrInsertComputed(fact, () => new Set()).add(this.#current);
  }

  recordChange(fact: string): void {
    for (const { stage, id } of this.#readers.get(fact) ?? []) stage.dirty.add(id);
  }

  /** Runs all tasks whose inputs have changed, and returns their number. */
  run(): number {
    let count = 0;
    for (const stage of this.#stages) {
      for (const id of stage.dirty) {
        stage.dirty.delete(id);
        const task = stage.tasks.getOrInsertComputed(id, () => ({ stage, id, reads: new Set() }));
        this.#forgetReads(task);
        this.#current = task;
        if (!stage.run(id)) {
          this.#forgetReads(task);
          stage.tasks.delete(id);
        }
        this.#current = null;
        count += 1;
      }
    }
    return count;
  }

  #forgetReads(task: Task): void {
    for (const fact of task.reads) {
      const readers = this.#readers.get(fact);
      readers?.delete(task);
      if (readers?.size === 0) this.#readers.delete(fact);
    }
    task.reads.clear();
  }
}

/** A map with a secondary index, whose reads and changes are tracked. */
export class Table<Row> {
  /** Called after a row has changed. */
  onChange: (key: string, before: Row | undefined, after: Row | undefined) => void = () => {};
  /** Called after a row has joined, left or changed in a group. */
  onGroupChange: (group: string) => void = () => {};
  readonly #tracker: Tracker;
  readonly #name: string;
  readonly #groupsOf: (row: Row) => readonly string[];
  readonly #rows = new Map<string, Row>();
  readonly #groups = new Map<string, Map<string, Row>>();

  constructor(
    tracker: Tracker,
    name: string,
    groupsOf: (row: Row) => readonly string[] = () => [],
  ) {
    this.#tracker = tracker;
    this.#name = name;
    this.#groupsOf = groupsOf;
  }

  get(key: string): Row | undefined {
    this.#tracker.recordRead(`${this.#name} row ${key}`);
    return this.#rows.get(key);
  }

  /** Returns the rows of a group, in no particular order. */
  group(group: string): Row[] {
    this.#tracker.recordRead(`${this.#name} group ${group}`);
    return [...(this.#groups.get(group)?.values() ?? [])];
  }

  all(): Row[] {
    this.#tracker.recordRead(this.#name);
    return [...this.#rows.values()];
  }

  /** Writes a row, or deletes it if `row` is undefined. */
  set(key: string, row: Row | undefined): void {
    const before = this.#rows.get(key);
    if (isSame(before, row)) return;
    const left = before === undefined ? [] : this.#groupsOf(before);
    const joined = row === undefined ? [] : this.#groupsOf(row);
    for (const group of left) {
      const members = this.#groups.get(group);
      members?.delete(key);
      if (members?.size === 0) this.#groups.delete(group);
    }
    if (row === undefined) this.#rows.delete(key);
    else {
      this.#rows.set(key, row);
      for (const group of joined)
        this.#groups.getOrInsertComputed(group, () => new Map()).set(key, row);
    }
    this.#tracker.recordChange(this.#name);
    this.#tracker.recordChange(`${this.#name} row ${key}`);
    for (const group of new Set([...left, ...joined])) {
      this.#tracker.recordChange(`${this.#name} group ${group}`);
      this.onGroupChange(group);
    }
    this.onChange(key, before, row);
  }

  replaceAll(rows: ReadonlyMap<string, Row>): void {
    for (const key of this.#rows.keys()) if (!rows.has(key)) this.set(key, undefined);
    for (const [key, row] of rows) this.set(key, row);
  }
}

/** Compares JSON values. The order of keys does not matter, and an undefined value equals a missing key. */
export function isSame(one: unknown, other: unknown): boolean {
  if (one === other) return true;
  if (typeof one !== "object" || typeof other !== "object" || !one || !other) return false;
  if (Array.isArray(one) || Array.isArray(other)) {
    if (!Array.isArray(one) || !Array.isArray(other) || one.length !== other.length) return false;
    return one.every((item, at) => isSame(item, other[at]));
  }
  const left = one as Record<string, unknown>;
  const right = other as Record<string, unknown>;
  return (
    Object.keys(left).every((key) => isSame(left[key], right[key])) &&
    Object.keys(right).every((key) => right[key] === undefined || Object.hasOwn(left, key))
  );
}
