/** Finds the tokens that a revoked token leaves behind. They stay valid, because most belong to customers. */
import type { TokenInfo } from "../../token-info.ts";

type Created = Pick<TokenInfo, "name" | "scope" | "created_by">;

/**
 * Returns the unexpired tokens that a token has created, directly or through others in `tokens`. Admin tokens
 * come first. A host token creates only host tokens and a cluster token only cluster tokens, so pass one kind.
 */
export function listCreatedBy(
  name: string,
  tokens: readonly TokenInfo[],
  nowMs: number,
): Created[] {
  const byCreator = Map.groupBy(tokens, (one) => one.created_by);
  const found = new Set(byCreator.get(name));
  for (const one of found) for (const next of byCreator.get(one.name) ?? []) found.add(next);
  const rankOf = ({ scope }: TokenInfo): number => Number(scope !== "admin");
  return [...found]
    .filter((one) => nowMs < (one.expires_at ?? Infinity))
    .toSorted((one, other) => rankOf(one) - rankOf(other) || other.created_at - one.created_at)
    .map((one) => ({ name: one.name, scope: one.scope, created_by: one.created_by }));
}
