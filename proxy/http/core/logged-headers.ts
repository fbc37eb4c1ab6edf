/** Locates the headers that the access log contains, while a request's parsed lines are still available. */
import { startsIgnoringCase } from "./bytes.ts";
import { type HeaderLines, NAME_END, STRIDE, VALUE_END, VALUE_START } from "./header-lines.ts";

/** The offsets of a header's value in its head. Both are 0 if the header is absent. */
export interface ValueRange {
  start: number;
  end: number;
}

/** The first User-Agent and Referer values of a request. An instance is reused for many requests. */
export class LoggedHeaders {
  readonly userAgent: ValueRange = { start: 0, end: 0 };
  readonly referer: ValueRange = { start: 0, end: 0 };

  clear(): void {
    this.userAgent.start = this.userAgent.end = this.referer.start = this.referer.end = 0;
  }

  /** Finds the headers of a head that begins at offset 0. Call `clear` before the next head. */
  find(head: Uint8Array, { entries, count }: HeaderLines): void {
    for (let line = 0; line < count * STRIDE; line += STRIDE) {
      const range = this.#rangeOf(
        head,
        entries[line] as number,
        entries[line + NAME_END] as number,
      );
      if (range?.start !== 0) continue;
      range.start = entries[line + VALUE_START] as number;
      range.end = entries[line + VALUE_END] as number;
    }
  }

  #rangeOf(head: Uint8Array, nameStart: number, nameEnd: number): ValueRange | null {
    const length = nameEnd - nameStart;
    if (length === USER_AGENT.length)
      return startsIgnoringCase(head, nameStart, USER_AGENT) ? this.userAgent : null;
    const isReferer = length === REFERER.length && startsIgnoringCase(head, nameStart, REFERER);
    return isReferer ? this.referer : null;
  }
}

const USER_AGENT = "user-agent";
const REFERER = "referer";
