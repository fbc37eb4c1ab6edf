/**
 * Withholds a new container whose Traefik labels require authentication or an allow list that its app lacks.
 * So does a label such as `patina.settings.auth_paths`. The app's other containers keep serving.
 */
import { errorText } from "#base/errors.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { AUTH_RULES } from "../../../filters/auth-mistakes.ts";
import { objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import type { Admission } from "../source-policy.ts";
import type { Declaration } from "../source-update.ts";

/** Returns the names of the settings that an app has. */
export type SettingsLookup = (appId: string) => Promise<readonly string[]> | readonly string[];

/** The key in `labelByRule` that either kind of authentication satisfies. */
export const ANY_AUTH = AUTH_RULES.join(" or ");

/** Removes the machines of such containers from an admission, and reserves their hostnames. Never rejects. */
export async function requireTraefikRules(
  admission: Admission,
  publisher: Publisher,
  settingsOf: SettingsLookup,
): Promise<Admission> {
  const admitted = new Map(admission.admitted);
  const appByProblem = new Map(admission.appByProblem);
  const problems = [...admission.problems];
  const warnings = [...(admission.warnings ?? [])];
  let { isWaiting } = admission;
  let hasDefaultAuth: boolean | undefined;
  for (const [unit, all] of admission.admitted) {
    const machine = all.find(({ kind }) => kind === "machines");
    if (machine?.traefikRules === undefined) continue;
    const { id, appId } = machine.document as MachineDocument;
    const { labelByRule, isFromEarlierRelease } = machine.traefikRules;
    const key = objectKey("machines", id);
    const mayServe = isFromEarlierRelease || publisher.origins.get(key)?.claim?.unit === unit;
    let reasons: string[];
    try {
      const names = await settingsOf(appId);
      const hasAuth =
        ANY_AUTH in labelByRule &&
        (AUTH_RULES.some((name) => names.includes(name)) ||
          (hasDefaultAuth ??= await publisher.hasDefaultAuth()));
      reasons = Object.entries(labelByRule)
        .filter(([rule]) => !names.includes(rule) && !(rule === ANY_AUTH && hasAuth))
        .map(
          ([rule, label]) =>
            `its label ${label} does not apply; set ${rule} for the app, or remove the label`,
        );
    } catch (error) {
      reasons = [`apps/${appId} could not be read: ${errorText(error)}`];
    }
    for (const reason of reasons) {
      const line = `${key} ${mayServe ? "may be open" : "is not published"}, because ${reason}`;
      (mayServe ? warnings : problems).push(line);
      appByProblem.set(line, appId);
    }
    if (mayServe || reasons.length === 0) continue;
    admitted.set(unit, all.flatMap(withhold));
    isWaiting = true;
  }
  return { ...admission, admitted, appByProblem, problems, warnings, isWaiting };
}

function withhold(declaration: Declaration): Declaration | Declaration[] {
  return declaration.kind === "hostnames" ? { ...declaration, isReserved: true } : [];
}
