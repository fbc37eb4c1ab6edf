/**
 * The usable settings of an app in a table's memory: `[serial | text]`. The table thread checks what a row
 * says and writes it as JSON of its own; readers parse that once, and know it again by its serial.
 */
import { type AppSettings, readSettingsColumn, settingsColumnOf } from "#base/app-settings.ts";
import { ROOT, type TableMemory } from "./table-memory.ts";
import { PackedText, readText, wordsOfText } from "./texts.ts";

/** A record for the column of a row; 0 = it has no usable setting. */
export function writeSettings(memory: TableMemory, column: string): number {
  const json = settingsColumnOf(readSettingsColumn(column).settings);
  if (json === null) return 0;
  const text = new PackedText();
  text.pack(json, 0, 0);
  const record = memory.allocate(TEXT + text.size);
  const { words } = memory;
  words[record] = words[ROOT.settingsSerial] = (words[ROOT.settingsSerial] as number) + 1;
  text.write(memory, record + TEXT);
  return record;
}

export function freeSettings(memory: TableMemory, record: number): void {
  if (record !== 0) memory.free(record, TEXT + wordsOfText(memory, record + TEXT));
}

/** For one thread, and one table in use. */
export class SettingsCache {
  readonly #settingsBySerial = new Map<number, AppSettings>();

  read(memory: TableMemory, record: number): AppSettings {
    const serial = memory.words[record] as number;
    let settings = this.#settingsBySerial.get(serial);
    if (settings === undefined) {
      if (this.#settingsBySerial.size === CACHED_MAX) this.#settingsBySerial.clear();
      settings = JSON.parse(readText(memory, record + TEXT)) as AppSettings;
      this.#settingsBySerial.set(serial, settings);
    }
    return settings;
  }
}

const TEXT = 1;
/** Apps with settings that one thread serves in a while; each takes about a kilobyte. */
const CACHED_MAX = 16_384;
