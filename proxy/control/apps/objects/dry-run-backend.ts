/** Turns the writes of an object backend into dry runs. */
import type { DryRun } from "#replica/store/write/write-conditions.ts";
import type { ObjectBackend } from "./object-backend.ts";

/**
 * Returns a backend whose puts and deletions pass through every check, and are then rolled back by the store. It
 * must be below the layers that replace a write's conditions.
 */
export function asDryRun(backend: ObjectBackend, dryRun: DryRun): ObjectBackend {
  const reject = () => Promise.reject(new Error("a dry run can only put and delete objects"));
  return {
    ...backend,
    isDryRun: true,
    put: (kind, document, conditions) => backend.put(kind, document, { ...conditions, dryRun }),
    remove: (kind, id, conditions) => backend.remove(kind, id, { ...conditions, dryRun }),
    patchApp: reject,
    act: reject,
  };
}
