/** Keeps the history of routing changes in a file, so that it survives a restart. */
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { readStateFileSync } from "#base/state-file.ts";
import type { HistoryLog, SavedEntry } from "./history-log.ts";

export class HistoryFile {
  readonly #path: string;
  readonly #history: HistoryLog;
  readonly #log: Logger;
  readonly #save = serialTask(() => this.#write());
  readonly #timer = setInterval(() => void this.#save(), PERIOD_MS).unref();
  #savedRevision = 0;
  #isFailing = false;

  /** Adds the file's entries to `history`, and starts saving it. No other process may be saving. */
  constructor(path: string, history: HistoryLog, log: Logger) {
    this.#path = path;
    this.#history = history;
    this.#log = log;
    try {
      const saved = readStateFileSync(path, asSavedEntries, { onDamage: "throw" });
      if (saved !== null) history.restore(saved);
    } catch (error) {
      const text = `cannot read the history of routing changes, so it starts empty: ${errorText(error)}`;
      log.warn?.("history-not-loaded", text, { file: path });
    }
  }

  /** Saves the history for the last time. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await this.#save();
  }

  async #write(): Promise<void> {
    const { revision } = this.#history;
    if (revision === this.#savedRevision) return;
    try {
      await writeAtomically(this.#path, this.#history.serialize(), { durable: false, mode: 0o600 });
      this.#savedRevision = revision;
      this.#isFailing = false;
    } catch (error) {
      const text = `cannot save the history of routing changes, so a restart will lose the latest ones: ${errorText(error)}`;
      if (!this.#isFailing) this.#log.warn?.("history-not-saved", text, { file: this.#path });
      this.#isFailing = true;
    }
  }
}

function asSavedEntries(content: unknown): SavedEntry[] | null {
  return Array.isArray(content) && content.every(isSavedEntry) ? content : null;
}

function isSavedEntry(value: unknown): value is SavedEntry {
  const [id, entry] = Array.isArray(value) ? (value as unknown[]) : [];
  if (!Number.isSafeInteger(id) || !isObject(entry)) return false;
  const { time, fields } = entry;
  const hasTexts = TEXT_FIELDS.every((name) => typeof entry[name] === "string");
  return hasTexts && Number.isSafeInteger(time) && Array.isArray(fields) && fields.every(isObject);
}

const TEXT_FIELDS = ["app", "kind", "object", "action", "writer", "write"];
const PERIOD_MS = 10_000;
