/** Loads and validates a set of files without a running host, for `patina apply` and `patina check`. */
import { existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import {
  listDocumentFiles,
  loadDocumentFile,
  originalOf,
  skippedFileWarning,
} from "#proxy/control/sources/files/document-directory.ts";
import { findConditionalErrors } from "#proxy/control/sources/files/conditional-errors.ts";
import { NOUNS, type FileObject } from "#proxy/control/sources/files/document-file.ts";
import type { Environment } from "#proxy/control/sources/files/environment-values.ts";
import { unusedRulesWarning } from "#proxy/control/sources/object-audit.ts";
import { DECLARED_KINDS } from "#proxy/control/sources/source-update.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { print, remark } from "../../terminal/output.ts";

type Found = FileObject & { readonly file: string };

export interface ObjectFiles {
  /** The objects in publishing order. */
  readonly objects: readonly Found[];
  readonly errors: readonly string[];
  readonly warnings: readonly string[];
  /** True if no file has more than whitespace and comments. */
  readonly isBlank: boolean;
  /** Describes the files that may be missing their objects, because they are blank or have another extension. */
  readonly unread: readonly string[];
}

/** `patina check PATH...`. Throws `USAGE` with the errors of all files. */
export function checkFiles(paths: readonly string[]): void {
  // No config allows a variable here, so the check reads none.
  const { objects } = requireObjects(paths, { allowed: null, values: {}, isOffline: true });
  remark(unusedProtections(objects));
  const counts = DECLARED_KINDS.map((kind) => {
    const { length } = objects.filter(({ declaration }) => declaration.kind === kind);
    return `${length} ${length === 1 ? NOUNS[kind] : kind}`;
  });
  print(`The files are valid: ${counts.join(", ")}`);
}

/** Prints the files' warnings, and returns their content. Throws `USAGE` with the errors of all files. */
export function requireObjects(paths: readonly string[], environment?: Environment): ObjectFiles {
  const files = loadFiles(paths, undefined, environment);
  const { errors, warnings, isBlank } = files;
  remark(warnings);
  if (errors.length > 0) throw usageError(errors.join("\n"));
  if (!isBlank) return files;
  throw usageError(`${paths.join(", ")} has no apps, hostnames or machines in TOML, YAML or JSON`);
}

/** Loads files and directories. `node` is the host that would publish them. Never throws. */
export function loadFiles(
  paths: readonly string[],
  node?: string,
  environment?: Environment,
): ObjectFiles {
  const errors: string[] = [];
  const warnings: string[] = [];
  const found = new Map<string, Found>();
  const backendsBySite = new Map<string | undefined, { file: string; ids: string }>();
  let isBlank = true;
  const unread: string[] = [];
  const files = paths.flatMap((path) => filesAt(path, { errors, warnings, unread }));
  for (const file of files) {
    const loaded = loadDocumentFile(file, node, environment);
    isBlank &&= loaded.isBlank;
    if (loaded.isBlank) unread.push(`${file} is empty`);
    for (const error of loaded.errors) errors.push(error);
    for (const warning of loaded.warnings) warnings.push(warning);
    const valid = loaded.errors.length === 0 ? loaded.objects : [];
    const backends = valid.filter(
      ({ site, declaration }) => site && declaration.kind === "machines",
    );
    for (const [site, all] of Map.groupBy(backends, (one) => one.site)) {
      const ids = all
        .map(({ declaration }) => declaration.document.id)
        .toSorted()
        .join();
      const other = backendsBySite.getOrInsert(site, { file, ids });
      if (other.ids !== ids)
        errors.push(`${file}: site ${site} is defined differently in ${other.file}`);
    }
    for (const object of valid) {
      const { kind, document, digest } = object.declaration;
      const key = `${NOUNS[kind]} ${document.id}`;
      const other = found.get(key);
      if (other === undefined) found.set(key, { ...object, file });
      else if (other.declaration.digest !== digest || other.node !== object.node) {
        const label =
          object.site !== undefined && kind !== "hostnames" ? `site ${object.site}` : key;
        errors.push(`${file}: ${label} is defined differently in ${other.file}`);
      }
    }
  }
  const all = [...found.values()];
  const objects = DECLARED_KINDS.flatMap((kind) =>
    all.filter((one) => one.declaration.kind === kind),
  );
  return { objects, errors: [...new Set(errors)], warnings, isBlank, unread };
}

/**
 * Warns about access rules that cannot work with only the objects in the files. A host or `patina apply` decides
 * whether they are errors. If other sources may publish an app's routes, their absence alone is not reported.
 */
export function unusedProtections(
  objects: readonly Found[],
  { hasOtherSources = false, hasDefaultAuth = false } = {},
): string[] {
  const used = new Set(
    objects.flatMap(({ declaration: { document } }) => ("appId" in document ? document.appId : [])),
  );
  const errorsByApp = Map.groupBy(
    findConditionalErrors(objects).filter(({ kind }) => kind !== "auth" || !hasDefaultAuth),
    ({ app }) => app,
  );
  return objects.flatMap(({ file, declaration: { kind, document } }) => {
    if (kind !== "apps") return [];
    const errors = errorsByApp.get(document.id);
    if (errors !== undefined) return errors.map(({ text }) => `${file}: ${text}`);
    if (hasOtherSources || used.has(document.id)) return [];
    const warning = unusedRulesWarning(document as AppDocument);
    return warning === null ? [] : `${file}: ${warning}`;
  });
}

function filesAt(
  path: string,
  { errors, warnings, unread }: Record<"errors" | "warnings" | "unread", string[]>,
): string[] {
  const onSkip = (name: string): void => {
    const file = join(path, name);
    const warning = skippedFileWarning(file);
    if (warning !== null) {
      warnings.push(warning);
      unread.push(warning);
    }
    const original = originalOf(file);
    if (original !== null && !existsSync(original))
      unread.push(`${file} is ignored, and ${original} does not exist`);
  };
  try {
    if (!statSync(path).isDirectory()) return [path];
    return [...listDocumentFiles(path, onSkip).keys()].toSorted().map((name) => join(path, name));
  } catch (error) {
    errors.push(`${path}: cannot be read: ${errorText(error)}`);
    return [];
  }
}
