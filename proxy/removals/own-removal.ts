/**
 * Finds out whether this host has been removed. Its peers reject it, so it cannot learn that by gossip.
 * `patina hosts remove` delivers the removal to it. If that fails, a signer rejects its next renewal, which
 * is recorded in a marker file. The marker names the host's key, so it does not outlast a new join.
 */
import { existsSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { assert } from "#base/errors.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { certificatesIn } from "../tls/pem-files.ts";
import type { RemovalStatement } from "./removal.ts";

export class OwnRemoval {
  readonly #stateFolder: string;
  readonly #pin: string;

  /** Throws if the host's gossip certificate cannot be read. */
  constructor(stateFolder: string, certificateFile: string) {
    const [certificate] = certificatesIn(certificateFile);
    assert(certificate !== undefined, "a file without certificates must have been rejected");
    this.#stateFolder = stateFolder;
    this.#pin = pinOf(certificate.publicKey);
  }

  /** `removedKeys` are the pins in the host's stored removals. */
  isRemoved(removedKeys: ReadonlySet<string>): boolean {
    return removedKeys.has(this.#pin) || this.isRejected;
  }

  isAmong(removals: readonly RemovalStatement[]): boolean {
    return removals.some(({ keys }) => keys.includes(this.#pin));
  }

  /** Whether a signer has rejected this host as removed or replaced. */
  get isRejected(): boolean {
    return existsSync(this.#marker);
  }

  /** Records whether a signer has rejected this host as removed. */
  async setRejected(isRejected: boolean): Promise<void> {
    if (isRejected === existsSync(this.#marker)) return;
    if (!isRejected) return await rm(this.#marker, { force: true });
    await mkdir(this.#stateFolder, { recursive: true, mode: 0o700 });
    await writeAtomically(this.#marker, "", { durable: true });
  }

  get #marker(): string {
    return join(this.#stateFolder, `removed-${this.#pin}`);
  }
}

/** Restricted hosts recognize their removal by this reason, so it must stay the same across releases. */
export const REMOVED_TEXT =
  "this host has been removed from the cluster, so other hosts reject it; stop it, or join it again" +
  " with new keys";
