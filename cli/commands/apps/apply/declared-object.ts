/** The type that the steps of `patina apply` share. */
import type { SetObject } from "#model/rows/set-records.ts";
import type { FieldChange } from "#proxy/control/apps/objects/documents/object-diff.ts";
import type { PlacedObject } from "./site-hosts.ts";
import type { Printed } from "./stored-objects.ts";

/** An object in the files, compared with the stored one. */
export interface Declared extends PlacedObject, SetObject {
  /** The object as the API would return it. */
  readonly wanted: Printed;
  readonly stored: Printed | null;
  readonly fields: readonly FieldChange[];
  readonly needsWrite: boolean;
  /** For an app, the access rules that the write removes or weakens. */
  readonly weakens: readonly string[];
}
