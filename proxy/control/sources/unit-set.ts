/** Tracks a source's containers or services, and builds updates that contain only what changed. */
import { isDeepStrictEqual } from "node:util";
import type { Result } from "#base/result.ts";
import type { Declaration, SourceUpdate, UnitAddress } from "./source-update.ts";
import type { Declared } from "./labels.ts";

interface Unit {
  /** Changes whenever the unit's declarations do. It is empty until the unit has been read. */
  readonly state: string;
  readonly problems: readonly string[];
  readonly warnings: readonly string[];
  readonly app?: string | undefined;
  /** True if the last attempt to read the unit has failed. */
  readonly isKept?: boolean;
  /** See `SourceUpdate.addresses`. */
  readonly address?: UnitAddress | null;
}

export class UnitSet {
  readonly #units = new Map<string, Unit>();
  #changed = new Map<string, readonly Declaration[]>();
  #warnings: string[] = [];
  #reported = "";
  /** The argument of the last `takeUpdate`. Undefined if a unit has changed since. */
  #sourceProblem: string | null | undefined;

  /** `published` lists the units that an earlier process published. */
  constructor(published: readonly string[]) {
    for (const unit of published) this.#units.set(unit, UNREAD);
  }

  get names(): string[] {
    return [...this.#units.keys()];
  }

  /** Returns whether the last attempt to read a unit has succeeded. */
  isRead(name: string): boolean {
    const unit = this.#units.get(name);
    return unit !== undefined && unit.state !== "" && unit.isKept !== true;
  }

  /** Records what a unit declares. An invalid unit declares nothing. `label` starts its messages. */
  set(unit: string, label: string, result: Result<Declared, readonly string[]>): void {
    const {
      declarations,
      warnings,
      app,
      problems: reasons = [],
    } = result.ok ? result.value : NOTHING;
    const problems = (result.ok ? reasons : result.error).map(
      (line) => `${label} is not published: ${line}`,
    );
    const state = JSON.stringify(declarations.map(({ document: _document, ...rest }) => rest));
    const before = this.#units.get(unit) ?? UNREAD;
    const labeled = warnings.map((line) => `${label}: ${line}`);
    this.#replace(unit, { state, problems, warnings: labeled, app });
    if (before.state !== state) this.#changed.set(unit, declarations);
    for (const line of labeled) if (!before.warnings.includes(line)) this.#warnings.push(line);
  }

  /** Records that a unit could not be read. Its published objects stay as they are. */
  keep(unit: string, problem: string): void {
    this.#replace(unit, {
      ...(this.#units.get(unit) ?? UNREAD),
      problems: [problem],
      isKept: true,
    });
  }

  /** Records the address of a unit whose declarations are unknown, or null if it has none. */
  setAddress(unit: string, address: UnitAddress | null): void {
    this.#replace(unit, { ...(this.#units.get(unit) ?? UNREAD), state: "", address });
    this.#changed.delete(unit);
  }

  /** Returns the address from `setAddress`, unless the unit has been read since. */
  addressOf(unit: string): string | undefined {
    return this.#units.get(unit)?.address?.address;
  }

  delete(unit: string): void {
    if (this.#units.delete(unit)) this.#sourceProblem = undefined;
    this.#changed.delete(unit);
  }

  /** Returns the changes since the last call, or null if there are none. */
  takeUpdate(sourceProblem: string | null = null): SourceUpdate | null {
    if (sourceProblem === this.#sourceProblem) return null;
    this.#sourceProblem = sourceProblem;
    const problems = [...this.#units.values()].flatMap((unit) => unit.problems);
    if (sourceProblem !== null) problems.push(sourceProblem);
    const appByMessage = new Map<string, string>();
    for (const { app, ...unit } of this.#units.values())
      if (app !== undefined)
        for (const line of [...unit.problems, ...unit.warnings]) appByMessage.set(line, app);
    const addresses = new Map<string, UnitAddress | null>();
    for (const [unit, { address }] of this.#units)
      if (address !== undefined) addresses.set(unit, address);
    const update = {
      addresses,
      appByMessage,
      units: this.names,
      apps: [...this.#units.values()].flatMap(({ app }) => app ?? []),
      changed: this.#changed,
      problems,
      warnings: this.#warnings,
      currentWarnings: [...this.#units.values()].flatMap((unit) => unit.warnings),
    };
    const summary = JSON.stringify([
      update.units,
      problems,
      update.currentWarnings,
      [...appByMessage.values()],
      [...addresses],
    ]);
    if (summary === this.#reported && this.#changed.size + this.#warnings.length === 0) return null;
    this.#reported = summary;
    this.#changed = new Map();
    this.#warnings = [];
    return update;
  }

  #replace(name: string, unit: Unit): void {
    if (!isDeepStrictEqual(this.#units.get(name), unit)) this.#sourceProblem = undefined;
    this.#units.set(name, unit);
  }
}

const NOTHING: Declared = { declarations: [], warnings: [] };
const UNREAD: Unit = { state: "", problems: [], warnings: [] };
