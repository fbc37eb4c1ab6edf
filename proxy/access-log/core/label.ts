/**
 * Fixed text of a log line, in the form in which it is written fastest: eight bytes in each number.
 * A line has some twenty, and a copy from an array of bytes costs more in V8's checks than in moving them.
 */
import { assert } from "#base/errors.ts";

export interface Label {
  readonly length: number;
  /** Little-endian doubles, the last one filled up with zeros. */
  readonly words: readonly number[];
}

/** Of a double. */
export const LABEL_WORD_BYTES = 8;

export function labelOf(text: string): Label {
  // A NaN may lose its bits, and none is made of bytes below DEL.
  assert(/^[\n -~]*$/.test(text), "a label is printable ASCII");
  const count = Math.ceil(text.length / LABEL_WORD_BYTES);
  const view = new DataView(new ArrayBuffer(count * LABEL_WORD_BYTES));
  for (let at = 0; at < text.length; at += 1) view.setUint8(at, text.charCodeAt(at));
  const words: number[] = [];
  while (words.length < count) words.push(view.getFloat64(words.length * LABEL_WORD_BYTES, true));
  return { length: text.length, words };
}
