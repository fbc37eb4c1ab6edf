/**
 * Stores an app's `settings` column in a routing table's memory, as `[serial | text]`. The routing table does
 * not interpret the text. Each reader parses it once, and recognizes it by its serial afterwards.
 */
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import { PackedText, readText, wordsOfText } from "../memory/texts.ts";

/** Returns a new record for a column, or 0 if the column is empty. */
export function writeSettings(memory: TableMemory, column: string): number {
  if (column === "") return 0;
  const text = new PackedText();
  text.pack(column, 0, 0);
  const record = memory.allocate(TEXT + text.size);
  const { words } = memory;
  // The serial skips 0 when it wraps around, because readers treat that as a table without settings.
  const serial = ((words[ROOT.settingsSerial] as number) + 1) | 0 || 1;
  words[record] = Atomics.store(words, ROOT.settingsSerial, serial);
  text.write(memory, record + TEXT);
  return record;
}

export function freeSettings(memory: TableMemory, record: number): void {
  if (record !== 0) memory.free(record, TEXT + wordsOfText(memory, record + TEXT));
}

/**
 * Caches parsed settings for one thread and one routing table. Entries are keyed by the record's position,
 * which the table reuses, so new settings displace those that were changed or deleted.
 */
export class SettingsCache<Settings> {
  readonly #parse: (column: string, serial: number) => Settings;
  readonly #entryByRecord = new Map<number, { serial: number; settings: Settings }>();

  constructor(parse: (column: string, serial: number) => Settings) {
    this.#parse = parse;
  }

  get size(): number {
    return this.#entryByRecord.size;
  }

  read(memory: TableMemory, record: number): Settings {
    const serial = memory.words[record] as number;
    const entry = this.#entryByRecord.get(record);
    if (entry?.serial === serial) return entry.settings;
    if (entry === undefined && this.size === CACHED_MAX) this.#entryByRecord.clear();
    const settings = this.#parse(readText(memory, record + TEXT), serial);
    this.#entryByRecord.set(record, { serial, settings });
    return settings;
  }
}

const TEXT = 1;
/** Maximum number of cached apps. Each uses about a kilobyte. */
const CACHED_MAX = 16_384;
