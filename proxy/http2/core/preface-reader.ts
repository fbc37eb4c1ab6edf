/** Checks a client's connection preface (RFC 9113 section 3.4), which may span several reads. */
import { PREFACE } from "./frames.ts";

export class PrefaceReader {
  #receivedBytes = 0;

  /** Returns the offset after the bytes that belong to the preface, or -1 if they are wrong. */
  read(bytes: Uint8Array, start: number, end: number): number {
    let at = start;
    for (; at < end && this.#receivedBytes < PREFACE.length; at += 1) {
      if (bytes[at] !== PREFACE.charCodeAt(this.#receivedBytes)) return -1;
      this.#receivedBytes += 1;
    }
    return at;
  }
}
