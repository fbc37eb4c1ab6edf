/** Builds the keys of the maps that hold objects of several kinds. */
import type { ObjectKind } from "#replica/store/write/objects.ts";

/** Returns a key that identifies an object among all kinds. */
export function objectKey(kind: ObjectKind, id: string): string {
  return `${kind}/${id}`;
}
