/** The notice that a view of all edges, which a cluster token gets, lacks some of them. */
import type { ComponentChild } from "preact";
import type { MissingEdge } from "#replica/api/missing-edges.ts";
import { notice } from "./elements.ts";

export function missingEdgesNotice(missing: readonly MissingEdge[] = []): ComponentChild {
  const names = missing.map(({ node, left_at }) => (left_at ? `${node} (has left)` : node));
  return (
    names.length > 0 && notice("warning", `These edges are not included: ${names.join(", ")}.`)
  );
}
