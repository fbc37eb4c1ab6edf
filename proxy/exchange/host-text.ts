/**
 * Converts a request's host to a normalized string: lower case, without port or trailing dot.
 *
 * Requests on one connection nearly always have the same host, so a new string is only created when
 * the bytes change.
 */

/** Caches the last host of one connection. */
export class HostText {
  text = "";
  /** The last host as it was received, and in normalized form. */
  #received = "";
  #lastText = "";

  /** Sets `text` from the host at `bytes[start..end)`, which excludes the port. */
  take(bytes: Buffer, start: number, end: number): void {
    if (!this.#isSame(bytes, start, end)) {
      this.#received = bytes.toString("latin1", start, end);
      const text = this.#received.toLowerCase();
      this.#lastText = text.endsWith(".") ? text.slice(0, -1) : text;
    }
    this.text = this.#lastText;
  }

  /** Sets `text` to a normalized host, and frees the cached one. */
  set(text: string): void {
    this.text = text;
    this.#received = this.#lastText = "";
  }

  /** Sets `text` to the empty string, but keeps the cached host. */
  clear(): void {
    this.text = "";
  }

  #isSame(bytes: Buffer, start: number, end: number): boolean {
    const length = end - start;
    const received = this.#received;
    if (received.length !== length) return false;
    for (let index = 0; index < length; index += 1) {
      if (received.charCodeAt(index) !== bytes[start + index]) return false;
    }
    return true;
  }
}
