/** Validates an object that a source declares, with the same rules as the API's strict mode. */
import { failure, success, type Result } from "#base/result.ts";
import type { SettingsSchema } from "#model/settings/settings-schema.ts";
import { checkApp, settingWarnings } from "../apps/objects/documents/app-settings.ts";
import { readDocument } from "../apps/objects/documents/documents.ts";
import { printObject } from "../apps/objects/documents/print-object.ts";
import { regexCostWarnings } from "../apps/objects/documents/regex-cost.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { digestOf } from "./document-digest.ts";
import type { Declaration, DeclaredKind } from "./source-update.ts";

interface DeclaredObject {
  readonly kind: DeclaredKind;
  readonly id: string;
  readonly body: unknown;
}

interface Checked {
  readonly declaration: Declaration;
  readonly warnings: readonly string[];
  /** See `CheckedApp`. */
  readonly unusableRules: readonly string[];
}

/** Validates an API request body. Each error and warning starts with the path of its field. */
export function declare(
  object: DeclaredObject,
  settings: SettingsSchema,
): Result<Checked, readonly string[]> {
  const read = readDeclaration(object, settings);
  return read.ok && read.value.unusableRules.length > 0 ? failure(read.value.unusableRules) : read;
}

/** Like `declare`, but only lists the unusable rules, for a definition that an earlier release may have published. */
export function readDeclaration(
  { kind, id, body }: DeclaredObject,
  settings: SettingsSchema,
): Result<Checked, readonly string[]> {
  const read = readDocument(kind, id, body, { isStrict: true });
  if (!read.ok) return failure(read.error);
  const { document: unchecked, warnings } = read.value;
  const declarationOf = (document: Declaration["document"]) => ({
    kind,
    document,
    digest: digestOf(document),
  });
  if (kind !== "apps")
    return success({ declaration: declarationOf(unchecked), warnings, unusableRules: [] });
  const checked = checkApp(settings, unchecked as AppDocument);
  if (!checked.ok) return failure(checked.error);
  const { document, settings: valid, unusableRules } = checked.value;
  const ofSettings = [
    ...settingWarnings(settings, (unchecked as AppDocument).settings, valid),
    ...regexCostWarnings(valid),
  ].filter((line) => !unusableRules.includes(line));
  return success({
    declaration: declarationOf(document),
    warnings: [...warnings, ...ofSettings],
    unusableRules,
  });
}

/** Returns a declaration in the form in which `GET /v1/{kind}/{id}` would return it. */
export function printDeclaration(
  { kind, document }: Declaration,
  settings: SettingsSchema,
): unknown {
  return printObject(kind, { ...document, nodeId: "", updatedAtMs: 0 }, settings);
}
