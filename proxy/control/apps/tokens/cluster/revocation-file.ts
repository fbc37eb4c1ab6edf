/**
 * Stores the revocations that this host has seen outside the database, so that neither SQL nor a restored backup
 * can undo one. The file has a line for each revoked token's hash, and only grows.
 *
 * A second, empty file records that the list is confirmed, which means that it includes the cluster's earlier
 * revocations. `cluster-tokens.ts` describes how a host obtains that.
 */
import { appendFile, readFile, rm, stat } from "node:fs/promises";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { serialTask } from "#base/serial-task.ts";
import { TOKEN_ID } from "./token-rows.ts";

export class RevocationFile {
  /** Durably stores the added revocations and the confirmation. Rejects with `TOKEN_FILE`. */
  readonly save = serialTask(() => this.#write());
  readonly #path: string;
  #ids = new Set<string>();
  readonly #unsaved: string[] = [];
  #isConfirmed = false;
  #isConfirmationSaved = false;

  constructor(path: string) {
    this.#path = path;
  }

  /** Reads the files. A restored database cancels the confirmation. After a failure, the list is unconfirmed. */
  async load({ isRestored }: { readonly isRestored: boolean }): Promise<void> {
    const marker = this.#path + CONFIRMED_SUFFIX;
    if (isRestored) await rm(marker, { force: true });
    const text = await readFile(this.#path, "latin1").catch((error: NodeJS.ErrnoException) => {
      if (error.code === "ENOENT") return "";
      throw error;
    });
    // A power failure can cut the last line short, but that revocation was never acknowledged.
    this.#ids = new Set(text.split("\n").filter((line) => TOKEN_ID.test(line)));
    this.#isConfirmationSaved = (await stat(marker, { throwIfNoEntry: false })) !== undefined;
    this.#isConfirmed = this.#isConfirmationSaved;
  }

  get isConfirmed(): boolean {
    return this.#isConfirmed;
  }

  get isSaved(): boolean {
    return this.#unsaved.length === 0 && this.#isConfirmed === this.#isConfirmationSaved;
  }

  has(id: string): boolean {
    return this.#ids.has(id);
  }

  /** Takes effect immediately. Call `save` next. */
  add(id: string): void {
    if (this.#ids.has(id)) return;
    this.#ids.add(id);
    this.#unsaved.push(id);
  }

  /** Takes effect immediately. Call `save` next. */
  confirm(): void {
    this.#isConfirmed = true;
  }

  async #write(): Promise<void> {
    const count = this.#unsaved.length;
    const isConfirmed = this.#isConfirmed;
    try {
      // The first newline terminates a line that an earlier failure has cut short.
      const lines = `\n${this.#unsaved.join("\n")}\n`;
      if (count > 0) await appendFile(this.#path, lines, { mode: 0o600, flush: true });
      this.#unsaved.splice(0, count);
      if (!isConfirmed || this.#isConfirmationSaved) return;
      await writeAtomically(this.#path + CONFIRMED_SUFFIX, "", { durable: true, mode: 0o600 });
      this.#isConfirmationSaved = true;
    } catch (cause) {
      const text = `cannot write ${this.#path}; fix that and try again: ${errorText(cause)}`;
      throw new PatinaError("TOKEN_FILE", text, { cause });
    }
  }
}

const CONFIRMED_SUFFIX = "-confirmed";
