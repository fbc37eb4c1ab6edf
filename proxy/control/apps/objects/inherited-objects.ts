/** Tracks the objects that this host's sources have recently taken over from expired hosts. */
import type { Logger } from "#base/logger.ts";
import type { DocumentByKind, ObjectKind } from "#replica/store/write/objects.ts";
import type { ObjectBackend } from "./object-backend.ts";
import { objectKey } from "./object-key.ts";
import type { OriginRecords } from "./origin-records.ts";

interface InheritedObjectsOptions {
  readonly backend: ObjectBackend;
  readonly origins: OriginRecords;
  readonly nodeId: string;
  readonly log: Logger;
}

type Document = DocumentByKind[ObjectKind];

export class InheritedObjects {
  readonly #options: InheritedObjectsOptions;
  /** The declarations whose take-over may still be contested, by `objectKey`. */
  readonly #entries = new Map<string, { kind: ObjectKind; document: Document; untilMs: number }>();

  constructor(options: InheritedObjectsOptions) {
    this.#options = options;
  }

  /** True while `settle` has work. */
  get isContested(): boolean {
    return this.#entries.size > 0;
  }

  /** Records and logs that `document` has replaced an object of the expired host `owner`. */
  add(kind: ObjectKind, document: Document, owner: string): void {
    const key = objectKey(kind, document.id);
    this.#entries.set(key, { kind, document, untilMs: performance.now() + CONTESTED_MS });
    const text = `this host declares ${key}, and has taken it over from the expired host ${owner}`;
    this.#options.log.info?.("object-inherited", text, { object: key, node: owner });
  }

  /** Stops tracking an object, so that `settle` does not undo a later write. */
  delete(kind: ObjectKind, id: string): void {
    this.#entries.delete(objectKey(kind, id));
  }

  /**
   * Resolves concurrent take-overs, whose merged row can have columns of several hosts. The winner writes
   * its declaration again, which changes nothing in an intact row, and the others drop their claims.
   */
  async settle(): Promise<void> {
    const { backend, origins, nodeId } = this.#options;
    for (const [key, entry] of this.#entries) {
      const { kind, document, untilMs } = entry;
      const isOwner = (await backend.get(kind, document.id))?.nodeId === nodeId;
      if (this.#entries.get(key) !== entry) continue;
      if (!isOwner || performance.now() > untilMs) this.#entries.delete(key);
      await (isOwner
        ? backend.put(kind, document, { access: { mode: "keep" } })
        : origins.forget(kind, document.id));
    }
  }
}

/** Time within which a concurrent take-over arrives, even if only a sync delivers it. */
const CONTESTED_MS = 60_000;
