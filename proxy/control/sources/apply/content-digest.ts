/** Identifies the version of an object that a named set has applied. */
import { flatten } from "../../apps/objects/documents/object-diff.ts";
import { digestOf } from "../document-digest.ts";

/**
 * Returns a digest of the fields that a writer has chosen, for an object as the API returns it. It omits a machine's
 * state and the status of its checks, which autostart and health reports change.
 */
export function contentDigestOf(object: unknown): string {
  const fields = [...flatten(object)].filter(
    ([path]) => !/^state$|^checks\..*\.status$/.test(path),
  );
  return digestOf(fields.toSorted(([one], [other]) => (one < other ? -1 : 1)));
}
