/** Extends the `Vary` header of a response (RFC 9110 section 12.5.5). */
import { weightsOf } from "./weighted-list.ts";

interface Head {
  editedValues(name: string): string[];
  addHeader(name: string, value: string): void;
}

/** Adds the lower-case header names that `Vary` does not cover yet. */
export function addVary(response: Head, ...names: readonly string[]): void {
  const listed = weightsOf(response.editedValues("vary"));
  const missing = names.filter((name) => !listed.has(name));
  if (missing.length > 0 && !listed.has("*")) response.addHeader("vary", missing.join(", "));
}
