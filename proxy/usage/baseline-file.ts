/**
 * Stores the usage baselines (see `usage-baselines.ts`) in `baselines.jsonl` in the usage directory.
 *
 * After a header, a line is `[app, entry]`, `[app, null]` for a removal, or the cursor as a string. Later lines
 * override earlier ones. A save appends its changes and then the cursor, so the cursor of an interrupted save
 * never covers a deletion whose entry is missing.
 */
import { constants } from "node:fs";
import { appendFile, mkdir, readFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { fallbackOn } from "#base/errors.ts";
import { tryParseJson } from "#base/text/json.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { UsagePlan } from "./usage-layout.ts";
import type { UsageBaseline } from "./usage-types.ts";

export interface BaselineEntry extends UsageBaseline {
  /** The app's deletions that the values cover. */
  readonly deletions: readonly string[];
  /** The process that `counters` and `machines` apply to. */
  readonly runId?: string;
}

/** The caller must not run `load` and `save` concurrently, or make changes during them. */
export class BaselineFile {
  readonly path: string;
  /** The position in the `DeletionLog` up to which the entries are complete. */
  cursor = "";
  readonly #runId: string;
  readonly #byApp = new Map<string, BaselineEntry>();
  readonly #unsaved = new Set<string>();
  #savedCursor = "";
  #isLoaded = false;
  /** Number of lines in the file, or null if the next save must replace it, because its end may be incomplete. */
  #lines: number | null = null;

  constructor({ directory, runId }: Pick<UsagePlan, "directory" | "runId">) {
    this.path = join(directory, "baselines.jsonl");
    this.#runId = runId;
  }

  get(app: string): BaselineEntry | undefined {
    return this.#byApp.get(app);
  }

  set(app: string, entry: BaselineEntry): void {
    this.#byApp.set(app, entry);
    this.#unsaved.add(app);
  }

  delete(app: string): void {
    if (this.#byApp.delete(app)) this.#unsaved.add(app);
  }

  /** Reads the file, unless an earlier call has succeeded. */
  async load(): Promise<void> {
    if (this.#isLoaded) return;
    this.#byApp.clear();
    this.cursor = "";
    const text = await readFile(this.path, "utf8").catch(fallbackOn("ENOENT", HEADER));
    if (!text.startsWith(HEADER)) throw new Error("the content has an unknown format");
    // An interrupted append leaves an incomplete line or, after a power failure, a range of zeros.
    const [intact = ""] = text.split("\0", 1);
    for (const [at, line] of intact.split("\n").slice(1, -1).entries()) {
      const value = tryParseJson(line);
      if (typeof value === "string") this.cursor = value;
      else if (!isChange(value)) throw new Error(`line ${at + 2} is damaged`);
      else if (value[1] === null) this.#byApp.delete(value[0]);
      else this.#byApp.set(value[0], this.#withoutOldCounters(value[1]));
    }
    this.#savedCursor = this.cursor;
    this.#isLoaded = true;
  }

  /** Durably stores the changes, including those of a call that has failed. */
  async save(): Promise<void> {
    if (this.#unsaved.size === 0 && this.cursor === this.#savedCursor) return;
    const { size } = this.#byApp;
    const lines = (this.#lines ?? Infinity) + this.#unsaved.size + 1;
    this.#lines = null;
    if (lines <= size * LINES_PER_APP_MAX + LINES_MIN) {
      // Without O_CREAT, a removed file causes an error, after which it is written completely.
      const flag = constants.O_WRONLY | constants.O_APPEND;
      await appendFile(this.path, this.#linesOf(this.#unsaved), { flag, flush: true });
      this.#lines = lines;
    } else {
      await mkdir(dirname(this.path), { recursive: true });
      const text = HEADER + this.#linesOf(this.#byApp.keys());
      await writeAtomically(this.path, text, { durable: true });
      this.#lines = size + 2;
    }
    this.#unsaved.clear();
    this.#savedCursor = this.cursor;
  }

  #withoutOldCounters(entry: BaselineEntry): BaselineEntry {
    const { runId, deletions, totals } = entry;
    return runId === this.#runId ? entry : { deletions, totals };
  }

  #linesOf(apps: Iterable<string>): string {
    const changes = Array.from(apps, (app) => [app, this.#byApp.get(app) ?? null]);
    return [...changes, this.cursor].map((value) => `${JSON.stringify(value)}\n`).join("");
  }
}

function isChange(value: unknown): value is [string, BaselineEntry | null] {
  if (!Array.isArray(value) || typeof value[0] !== "string") return false;
  return value[1] === null || (isObject(value[1]) && Array.isArray(value[1]["deletions"]));
}

const HEADER = '{"format":1}\n';
/** The file is replaced by one with a single line per app when it would grow past these limits. */
const LINES_PER_APP_MAX = 3;
const LINES_MIN = 20;
