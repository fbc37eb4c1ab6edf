/** Keeps the recently used values in a bounded amount of memory, without any work on a typical hit. */

export class RecentValues<Value> {
  readonly #generationBytes: number;
  #current = new Map<number, { readonly value: Value; readonly bytes: number }>();
  /** Is dropped when `#current` is full. A value that is used before then moves there. */
  #previous = new Map<number, { readonly value: Value; readonly bytes: number }>();
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#generationBytes = bytesMax / 2;
  }

  get(key: number): Value | undefined {
    const current = this.#current.get(key);
    if (current !== undefined) return current.value;
    const previous = this.#previous.get(key);
    if (previous !== undefined) this.set(key, previous.value, previous.bytes);
    return previous?.value;
  }

  set(key: number, value: Value, bytes: number): void {
    if (bytes > this.#generationBytes) return;
    this.#bytes += bytes;
    if (this.#bytes > this.#generationBytes) {
      this.#previous = this.#current;
      this.#current = new Map();
      this.#bytes = bytes;
    }
    this.#current.set(key, { value, bytes });
  }
}
