/** A data table. On a narrow screen, the style sheet turns each row into a block of labelled values. */
import { h, type ComponentChild, type ComponentChildren } from "preact";

export interface Column<Row> {
  readonly title: string;
  readonly cell: (row: Row) => ComponentChildren;
  /** A `number` is aligned right, a `fit` column does not wrap, and a `wide` one holds long text. */
  readonly kind?: "number" | "fit" | "wide";
}

/** `keyOf` identifies a row across updates, so that a focused link stays with its row. */
export function table<Row>(
  columns: readonly Column<Row>[],
  rows: readonly Row[],
  keyOf: (row: Row, index: number) => string | number,
): ComponentChild {
  const heads = columns.map(({ title, kind }) => h("th", { scope: "col", class: kind }, title));
  const cellsOf = (row: Row) =>
    columns.map(({ title, cell, kind }) =>
      h("td", { class: kind, "data-title": title }, cell(row)),
    );
  return h(
    "table",
    null,
    h("thead", null, h("tr", null, ...heads)),
    h(
      "tbody",
      null,
      rows.map((row, index) => h("tr", { key: keyOf(row, index) }, ...cellsOf(row))),
    ),
  );
}
