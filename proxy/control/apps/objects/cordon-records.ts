/**
 * Records why Patina has cordoned a machine of this host. The records are part of the machine's origin, so they
 * survive a restart. A cordon without a record is the operator's.
 */
import type { Logger } from "#base/logger.ts";
import { clearCondition, listCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { HandoverCordon, Origin } from "#replica/store/write/origins.ts";
import type { ObjectBackend } from "./object-backend.ts";
import type { OriginRecords } from "./origin-records.ts";

interface CordonRecordsOptions {
  readonly origins: OriginRecords;
  readonly backend: Pick<ObjectBackend, "get">;
  readonly nodeId: string;
  readonly log: Logger;
}

type CordonFields = Pick<Origin, "handoverCordon" | "reusedAddress">;

export class CordonRecords {
  readonly #options: CordonRecordsOptions;
  /** The machines that a handover is cordoning at this moment. */
  readonly #cordoning = new Set<string>();
  /** The machines that have the condition `machine-address-reused`. */
  readonly #reused = new Set<string>();

  constructor(options: CordonRecordsOptions) {
    this.#options = options;
    for (const { id, reusedAddress } of options.origins.all.values()) {
      if (reusedAddress === undefined) continue;
      this.#reused.add(id);
      listCondition(options.log, "machine-address-reused", reusedAddress, { machine: id });
    }
  }

  /** Returns the record of a handover's cordon, unless anything else has cordoned or uncordoned the machine since. */
  ofHandover(id: string): HandoverCordon | undefined {
    return this.fieldsOf(id).handoverCordon;
  }

  /** Returns the fields that a machine's origin keeps when the machine is published again. */
  fieldsOf(id: string): CordonFields {
    const { handoverCordon, reusedAddress } = this.#options.origins.get("machines", id) ?? {};
    return { handoverCordon, reusedAddress };
  }

  /** Writes the record first, so that a crash cannot turn the cordon into the operator's. */
  async cordonForHandover(
    backend: Pick<ObjectBackend, "act">,
    id: string,
    handoverCordon: HandoverCordon,
  ): Promise<void> {
    await this.#update(id, { handoverCordon });
    this.#cordoning.add(id);
    try {
      await backend.act({ kind: "cordon", id, isCordoned: true });
    } finally {
      this.#cordoning.delete(id);
    }
  }

  /** Raises a condition that lasts until the machine is uncordoned or removed. */
  async reportReusedAddress(id: string, text: string): Promise<void> {
    raiseCondition(this.#options.log, "machine-address-reused", text, { machine: id });
    this.#reused.add(id);
    await this.#update(id, { reusedAddress: text });
  }

  /** Call it before any cordon is written. */
  async beforeCordon(id: string): Promise<void> {
    if (!this.#cordoning.has(id)) await this.#update(id, { handoverCordon: undefined });
  }

  /** Call it after a machine has been uncordoned or removed. */
  async clear(id: string): Promise<void> {
    await this.#update(id, { handoverCordon: undefined, reusedAddress: undefined });
    this.#reused.delete(id);
    clearCondition(this.#options.log, "machine-address-reused", id);
  }

  /** Clears the conditions of machines that SQL or another host has uncordoned or removed. Rejects if the store fails. */
  async review(): Promise<void> {
    const { backend, nodeId } = this.#options;
    for (const id of this.#reused) {
      const stored = await backend.get("machines", id);
      if (stored?.nodeId !== nodeId || stored.cordonedAtMs === undefined) await this.clear(id);
    }
  }

  async #update(id: string, fields: CordonFields): Promise<void> {
    const { origins } = this.#options;
    const before = origins.get("machines", id);
    // A save without a change could overwrite one that is in progress.
    if (
      Object.entries(fields).some(([key, value]) => before?.[key as keyof CordonFields] !== value)
    )
      await origins.save({ kind: "machines", id, claim: null, names: [], ...before, ...fields });
  }
}
