/** Reports the edges that a response for all edges lacks. */
import type { MissingEdge } from "#replica/api/missing-edges.ts";
import { remark } from "../../terminal/output.ts";

/** Prints a warning for each edge. The edges that have left share one line, because they stay listed for weeks. */
export function warnOfMissingEdges(missing: readonly MissingEdge[] = []): void {
  const { left = [], failed = [] } = Object.groupBy(missing, (edge) =>
    edge.left_at === undefined ? "failed" : "left",
  );
  remark(failed.map(({ node, error }) => `warning: ${node} is not included: ${error}`));
  const names = left.map(({ node }) => node).join(", ");
  if (names !== "") remark(`warning: edges that have left the cluster are not included: ${names}`);
}
