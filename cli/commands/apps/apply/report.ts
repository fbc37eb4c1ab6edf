/** Prints the changes of `patina apply` as they happen, or collects them for `--json`. */
import { PatinaError } from "#base/errors.ts";
import type { SetObject } from "#model/rows/set-records.ts";
import type { FieldChange } from "#proxy/control/apps/objects/documents/object-diff.ts";
import { NOUNS } from "#proxy/control/sources/files/document-file.ts";
import { CountLine, rowsMax } from "../../../terminal/long-output.ts";
import { print, printJson, remark } from "../../../terminal/output.ts";

export interface Change extends SetObject {
  readonly action: "create" | "change" | "delete";
  readonly fields: readonly FieldChange[];
  /** The reason for which a dry run's write was rejected. */
  readonly error?: string;
}

interface ReportOptions {
  readonly dryRun?: boolean;
  readonly json?: boolean;
  readonly prune?: boolean;
  /** True for the dry run that precedes a real one, of which only the rejections count. */
  readonly isSilent?: boolean;
}

export class Report implements Disposable {
  /** Number of objects in the files. */
  declared = 0;
  /** False if the host could not check the writes of a dry run. */
  isChecked = true;
  readonly #options: ReportOptions;
  readonly #changes: Change[] = [];
  readonly #kept: (SetObject & { reason: string })[] = [];
  readonly #warnings = new Set<string>();
  readonly #rejections: PatinaError[] = [];
  readonly #progress = new CountLine();

  constructor(options: ReportOptions) {
    this.#options = options;
  }

  get hasChanges(): boolean {
    return this.#changes.length > 0;
  }

  add(change: Change): void {
    const { dryRun = false, json = false, isSilent = false } = this.#options;
    const count = this.#changes.push(change);
    // The differences are the purpose of a dry run, so it lists all of them.
    const listedMax = dryRun ? Infinity : rowsMax();
    if (json || isSilent || count > listedMax + 1)
      return this.#progress.update(
        `${isSilent || dryRun ? "checked" : "applied"} ${count} changes`,
      );
    this.#progress.clear();
    if (count > listedMax) return print("further objects are only counted");
    const heading = `${SIGNS[change.action]} ${labelOf(change)}`;
    print(dryRun ? [heading, ...change.fields.map((field) => `    ${lineOf(field)}`)] : heading);
  }

  /** Records a failure of a dry run, which continues. `change` is the write that has failed. */
  reject(error: PatinaError, change?: Change): void {
    this.#rejections.push(error);
    if (change) this.add({ ...change, error: error.message });
  }

  keep(object: SetObject, reason: string): void {
    this.#kept.push({ ...object, reason });
    this.#remark(`${labelOf(object)} is not pruned, because ${reason}`);
  }

  warn(text: string, { isPrinted = false } = {}): void {
    if (!isPrinted && !this.#warnings.has(text)) this.#remark(text);
    this.#warnings.add(text);
  }

  /** Throws the rejections of a dry run as one error. */
  assertAccepted(): void {
    const [first] = this.#rejections;
    if (first === undefined) return;
    const lines = abridge(this.#rejections.map(({ message }) => message));
    if (this.#options.isSilent === true) lines.push("nothing was written");
    throw new PatinaError(first.code, lines.join("\n"), { cause: first });
  }

  /** Prints the summary. After a failure, only `--json` has one. */
  finish(failure?: PatinaError): void {
    const { dryRun = false, json = false, prune = false } = this.#options;
    this.#progress.clear();
    const {
      create = [],
      change = [],
      delete: deleted = [],
    } = Object.groupBy(this.#changes, (one) => one.action);
    const counts = { create: create.length, change: change.length, delete: deleted.length };
    const unchanged = this.declared - counts.create - counts.change;
    if (json)
      return printJson({
        dry_run: dryRun,
        ...(dryRun && { checked: this.isChecked }),
        changes: this.#changes,
        kept: this.#kept,
        summary: { ...counts, ...(!failure && { unchanged }) },
        warnings: [...this.#warnings],
        ...(failure && { error: failure.message, code: failure.code }),
      });
    if (failure) return;
    const parts = [
      `${counts.create} ${dryRun ? "to create" : "created"}`,
      `${counts.change} ${dryRun ? "to change" : "changed"}`,
      ...(prune || counts.delete > 0
        ? [`${counts.delete} ${dryRun ? "to delete" : "deleted"}`]
        : []),
      `${unchanged} unchanged`,
    ];
    print(`${parts.join(", ")}${dryRun ? "; nothing was written" : ""}`);
  }

  [Symbol.dispose](): void {
    this.#progress.clear();
  }

  #remark(text: string): void {
    if (this.#options.isSilent === true) return;
    this.#progress.clear();
    remark(text);
  }
}

/** Returns the first reasons for a failure, followed by the number of the others. */
export function abridge(reasons: readonly string[]): string[] {
  const more = reasons.length - REJECTIONS_MAX;
  return [...reasons.slice(0, REJECTIONS_MAX), ...(more > 0 ? [`and ${more} more`] : [])];
}

export function labelOf({ kind, id }: SetObject): string {
  return `${NOUNS[kind]} ${id}`;
}

function lineOf({ path, before, after }: FieldChange): string {
  const [old, next] = [before, after].map((value) => JSON.stringify(value));
  if (before === undefined) return `+ ${path}: ${next}`;
  return after === undefined ? `- ${path}: ${old}` : `~ ${path}: ${old} -> ${next}`;
}

const SIGNS = { create: "+", change: "~", delete: "-" } as const;
/** `--json` lists all rejected writes. */
const REJECTIONS_MAX = 20;
