/** Builds the keys of the maps that hold objects of several kinds. */
import type { ObjectKind } from "#replica/store/write/objects.ts";

/** Returns a key that identifies an object among all kinds. */
export function objectKey(kind: ObjectKind, id: string): string {
  return `${kind}/${id}`;
}

/** Returns the ID in a key, or null if the object is of another kind. */
export function idInKey(kind: ObjectKind, key: string): string | null {
  return key.startsWith(kind) && key[kind.length] === "/" ? key.slice(kind.length + 1) : null;
}
