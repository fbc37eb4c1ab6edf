/** Tracks a source's containers or services, and builds updates that contain only what changed. */
import type { Result } from "#base/machine.ts";
import type { Declaration, SourceUpdate } from "./source-update.ts";
import type { Declared } from "./labels.ts";

export class UnitSet {
  /** The state is empty for a unit that has not been read yet. */
  readonly #units = new Map<string, { state: string; problems: readonly string[] }>();
  #changed = new Map<string, readonly Declaration[]>();
  #warnings: string[] = [];
  #reported = "";

  /** `published` lists the units that an earlier process published. */
  constructor(published: readonly string[]) {
    for (const unit of published) this.#units.set(unit, { state: "", problems: [] });
  }

  get names(): string[] {
    return [...this.#units.keys()];
  }

  /** Records what a unit declares. An invalid unit declares nothing. `label` starts its messages. */
  set(unit: string, label: string, result: Result<Declared, readonly string[]>): void {
    const { declarations, warnings } = result.ok ? result.value : NOTHING;
    const problems = result.ok
      ? []
      : result.error.map((line) => `${label} is not published: ${line}`);
    const state = JSON.stringify(declarations.map(({ digest }) => digest));
    const before = this.#units.get(unit)?.state ?? "";
    this.#units.set(unit, { state, problems });
    if (before === state) return;
    this.#changed.set(unit, declarations);
    if (before === "") this.#warnings.push(...warnings.map((line) => `${label}: ${line}`));
  }

  /** Records that a unit could not be read. Its published objects stay as they are. */
  keep(unit: string, problem: string): void {
    this.#units.set(unit, { state: this.#units.get(unit)?.state ?? "", problems: [problem] });
  }

  delete(unit: string): void {
    this.#units.delete(unit);
    this.#changed.delete(unit);
  }

  /** Returns the changes since the last call, or null if there are none. */
  takeUpdate(sourceProblem: string | null = null): SourceUpdate | null {
    const problems = [...this.#units.values()].flatMap((unit) => unit.problems);
    if (sourceProblem !== null) problems.push(sourceProblem);
    const update = {
      units: this.names,
      changed: this.#changed,
      problems,
      warnings: this.#warnings,
    };
    const summary = JSON.stringify([update.units, problems]);
    if (summary === this.#reported && this.#changed.size === 0) return null;
    [this.#reported, this.#changed, this.#warnings] = [summary, new Map(), []];
    return update;
  }
}

const NOTHING: Declared = { declarations: [], warnings: [] };
