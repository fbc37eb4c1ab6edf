/**
 * Lists the TXT records that this host may have created and has not removed, so that it can remove them
 * after a crash. Each has its own file, because two processes run during an upgrade.
 */
import { hash } from "node:crypto";
import { mkdir, readdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { fallbackOn } from "#base/errors.ts";
import { objectWith, readStateFile } from "#base/state-file.ts";
import type { TxtRecord } from "./dns-provider.ts";

interface JournalEntry extends TxtRecord {
  /** Unix time in milliseconds at which the record was created. */
  readonly at: number;
}

export class RecordJournal {
  readonly #directory: string;

  constructor(stateFolder: string) {
    this.#directory = join(stateFolder, "acme-dns");
  }

  async add({ name, value }: TxtRecord): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    const text = JSON.stringify({ name, value, at: Date.now() } satisfies JournalEntry);
    await writeAtomically(this.#pathOf({ name, value }), text, { durable: true, mode: 0o600 });
  }

  delete(record: TxtRecord): Promise<void> {
    return rm(this.#pathOf(record), { force: true });
  }

  async list(): Promise<JournalEntry[]> {
    const files = await readdir(this.#directory).catch(fallbackOn("ENOENT", []));
    const entries: JournalEntry[] = [];
    for (const file of files.filter((one) => one.endsWith(".json"))) {
      const entry = await readStateFile(join(this.#directory, file), ENTRY, { onDamage: "ignore" });
      if (entry !== null) entries.push(entry);
    }
    return entries;
  }

  #pathOf({ name, value }: TxtRecord): string {
    return join(this.#directory, `${hash("sha256", `${name} ${value}`).slice(0, 32)}.json`);
  }
}

const ENTRY = objectWith<JournalEntry>({ name: "string", value: "string", at: "number" });
