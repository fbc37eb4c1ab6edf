/**
 * Decides which routing rules ignore the case of a path. Many servers do, so a rule that denies `/admin` must
 * also deny `/ADMIN`. Redirects and forwarding rules match the case that they name.
 */
import { KUBERNETES_FALLBACK } from "#model/rows/kubernetes-ids.ts";

interface Action {
  readonly respond?: { readonly status?: number } | undefined;
  readonly weight?: number;
}

/** The parts of a rule that decide whether it ignores case. */
export interface CaseFields extends Action {
  readonly name?: string;
  readonly to?: readonly Action[];
}

/** Returns the rules of an app that respond to every request with 400 or more, and therefore ignore case. */
export function selectCaseless<One extends CaseFields>(rules: readonly One[]): Set<One> {
  if (rules.some(({ name }) => name === KUBERNETES_FALLBACK)) return new Set();
  return new Set(rules.filter((rule) => rule.to?.every(isDenial) ?? isDenial(rule)));
}

/** Returns one spelling for all cases of a decoded path, which has one character per byte. */
export function foldCase(path: string): string {
  if (!/[\x80-\xff]/.test(path)) return path.toLowerCase();
  const bytes = new Uint8Array(path.length);
  for (let at = 0; at < path.length; at += 1) bytes[at] = path.charCodeAt(at);
  // Upper case comes first, because some servers equate letters such as the dotless i by it.
  return UTF8.decode(bytes).normalize("NFKC").toUpperCase().toLowerCase();
}

function isDenial({ respond, weight }: Action): boolean {
  return weight === 0 || (respond?.status ?? 200) >= 400;
}

const UTF8 = new TextDecoder("utf-8", { ignoreBOM: true });
