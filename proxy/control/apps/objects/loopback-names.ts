/**
 * Remembers the public names whose move to loopback this host has rejected. The record outlives their machines,
 * because an edit that replaces a machine would otherwise make such a name look new.
 */
import { readFile } from "node:fs/promises";
import { writeAtomically } from "#base/atomic-file.ts";
import { fallbackOn } from "#base/errors.ts";
import { serialQueue } from "#base/serial-task.ts";

export class LoopbackNames {
  readonly #path: string;
  /** The oldest name is first. */
  #names: ReadonlySet<string>;
  readonly #inTurn = serialQueue();

  private constructor(path: string, text: string) {
    this.#path = path;
    this.#names = new Set(text.match(/\S+/g));
  }

  static async open(path: string): Promise<LoopbackNames> {
    const text = await readFile(path, "utf8").catch(fallbackOn("ENOENT", ""));
    return new LoopbackNames(path, text);
  }

  has(name: string): boolean {
    return this.#names.has(name);
  }

  add(name: string): Promise<void> {
    return this.#inTurn(async () => {
      if (this.#names.has(name)) return;
      const names = [...this.#names, name].slice(-NAMES_MAX);
      await writeAtomically(this.#path, `${names.join("\n")}\n`, { durable: true });
      this.#names = new Set(names);
    });
  }
}

/** Bounds the file, because app tokens can publish any number of names. */
const NAMES_MAX = 1_000;
