/** Validates an object that a source declares, with the same rules as the API's strict mode. */
import { failure, success, type Result } from "#base/result.ts";
import type { SettingsSchema } from "#model/settings/settings-schema.ts";
import { checkApp, settingWarnings } from "../apps/objects/documents/app-settings.ts";
import { readDocument } from "../apps/objects/documents/documents.ts";
import { printObject } from "../apps/objects/documents/print-object.ts";
import { regexCostWarnings } from "../apps/objects/documents/regex-cost.ts";
import type { AppDocument } from "../../../replica/store/write/objects.ts";
import { digestOf } from "./document-digest.ts";
import type { Declaration, DeclaredKind } from "./source-update.ts";

/** Validates an API request body. Each error and warning starts with the path of its field. */
export function declare(
  { kind, id, body }: { readonly kind: DeclaredKind; readonly id: string; readonly body: unknown },
  settings: SettingsSchema,
): Result<{ declaration: Declaration; warnings: readonly string[] }, readonly string[]> {
  const read = readDocument(kind, id, body, { isStrict: true });
  if (!read.ok) return failure(read.error);
  const { document: unchecked, warnings } = read.value;
  const checked =
    kind === "apps" ? checkApp(settings, unchecked as AppDocument) : success(unchecked);
  if (!checked.ok) return failure(checked.error);
  const digest = digestOf(checked.value);
  const valid =
    kind === "apps"
      ? settings.decodeColumn((checked.value as AppDocument).settings ?? "").stored
      : null;
  const ofSettings =
    valid === null
      ? []
      : [
          ...settingWarnings(settings, (unchecked as AppDocument).settings, valid),
          ...regexCostWarnings(valid),
        ];
  const declaration = { kind, document: checked.value, digest };
  return success({ declaration, warnings: [...warnings, ...ofSettings] });
}

/** Returns a declaration in the form in which `GET /v1/{kind}/{id}` would return it. */
export function printDeclaration(
  { kind, document }: Declaration,
  settings: SettingsSchema,
): unknown {
  return printObject(kind, { ...document, nodeId: "", updatedAtMs: 0 }, settings);
}
