/** Exempts path prefixes from authentication. */
import { listOf } from "#model/settings/setting-shapes.ts";
import type { ValueReader } from "#model/settings/setting-values.ts";
import { isWithin, normalizePath, normalizeRulePath } from "#routing/rules/request-path.ts";
import { pathOf } from "#routing/rules/rule-request.ts";

export const pathPrefix: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: 'a path prefix such as "/health" of up to 1,024 characters, without a query',
  read(written) {
    const isText = typeof written === "string" && written.length <= 1_024;
    const path = isText ? normalizeRulePath(written) : null;
    return path === null || path.forwarded !== path.plain ? undefined : path.forwarded;
  },
};

/** Makes a reader of an array also accept a comma-separated string. */
export function prefixList(list: ValueReader<readonly string[]>): ValueReader<readonly string[]> {
  const itemsOf = (written: unknown): unknown =>
    typeof written === "string" ? written.split(/[,\s]+/).filter(Boolean) : written;
  return {
    ...list,
    read: (written) => list.read(itemsOf(written)),
    locate: (written) => list.locate?.(itemsOf(written)),
  };
}

export const publicPaths = prefixList(listOf(pathPrefix, 64));

/** Returns whether a path and query begins with one of the prefixes, by whole segments. */
export function isPublic(paths: readonly string[] | undefined, target: string): boolean {
  if (paths === undefined) return false;
  // In this form, an escaped slash does not end a segment, so `/public%2Fx` is not below `/public`.
  const path = normalizePath(pathOf(target))?.forwarded;
  return path !== undefined && hasPrefix(paths, path);
}

/** Returns whether every server reads a target as public, even if the edge forwards it unchanged. */
export function isPublicAsWritten(paths: readonly string[] | undefined, target: string): boolean {
  const path = pathOf(target);
  return normalizePath(path)?.needsNormalForm === false && hasPrefix(paths ?? [], path);
}

/** Normalizes the path of a target and keeps its query. Returns null if the path is ambiguous. */
export function normalizeTarget(target: string): string | null {
  if (target === "*") return target;
  const path = pathOf(target);
  const normal = normalizePath(path);
  return normal === null ? null : normal.forwarded + target.slice(path.length);
}

function hasPrefix(paths: readonly string[], path: string): boolean {
  return paths.some((one) => (one.endsWith("/") ? path.startsWith(one) : isWithin(path, one)));
}
