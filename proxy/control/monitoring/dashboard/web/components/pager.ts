/** The footer of a list that has more than one page. */
import { h, type ComponentChild } from "preact";
import { buttonLink } from "./elements.ts";

interface PagerOptions {
  /** The cursor of the page that is shown, or null for the first page. */
  readonly cursor: string | null;
  readonly next: string | number | null | undefined;
  readonly hrefOf: (cursor: string | null) => string;
  /** The labels of the links to the first and the next page. */
  readonly labels?: readonly [first: string, next: string];
}

export function pager(options: PagerOptions): ComponentChild {
  const { cursor, next = null, hrefOf, labels = ["First page", "Next page"] } = options;
  return (
    (cursor !== null || next !== null) &&
    h(
      "footer",
      null,
      cursor !== null && buttonLink(hrefOf(null), labels[0]),
      next !== null && buttonLink(hrefOf(String(next)), labels[1]),
    )
  );
}
