/** A pause in a background loop that another task can end early. */

export class Alarm {
  #hasRung = false;
  #wake: (() => void) | null = null;

  /** Ends the current wait, or the next one if there is none. */
  ring(): void {
    this.#hasRung = true;
    this.#wake?.();
  }

  /** Resolves after the delay, a ring or the signal's abort. Returns whether the alarm has rung. */
  async wait(delayMs: number, signal: AbortSignal): Promise<boolean> {
    if (!this.#hasRung && !signal.aborted) {
      const { promise, resolve } = Promise.withResolvers<void>();
      const wake = (this.#wake = () => resolve());
      const timer = setTimeout(wake, delayMs);
      signal.addEventListener("abort", wake);
      await promise;
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
    }
    const hasRung = this.#hasRung;
    this.#hasRung = false;
    return hasRung;
  }
}
