/** Defines how the reconciler publishes what containers declare. It runs on the replica's thread. */
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import type { SourcePolicy } from "../source-policy.ts";
import type { LabelApps } from "./label-apps.ts";
import { requireTraefikRules, type SettingsLookup } from "./traefik-rules.ts";
import { updateUnreadMachines } from "./unread-machines.ts";

export function createDockerPolicy(
  publisher: Publisher,
  apps: Pick<LabelApps, "apply">,
  settingsOf: SettingsLookup = (id) => storedSettingsOf(publisher, id),
): SourcePolicy {
  return {
    isAuthoritative: false,
    managedKinds: ["apps"],
    async admit(state) {
      const failures = await updateUnreadMachines(publisher, state);
      const admission = await requireTraefikRules(await apps.apply(state), publisher, settingsOf);
      return { ...admission, problems: [...failures, ...admission.problems] };
    },
    // A unit is a container ID of 64 digits, whereas its machine's ID has the container's name.
    describeUnit: (unit, declarations) =>
      declarations.find(({ kind }) => kind === "machines")?.document.id ?? unit,
    checkTakeOver(stored, { kind, document }) {
      if (kind !== "apps") return;
      const rules = guardedRulesOf((stored as AppDocument).settings);
      const lost = missingRules(rules, (document as AppDocument).settings);
      if (lost.length > 0)
        throw new Error(`it lacks ${lost.join(", ")}, which container labels have set for the app`);
    },
  };
}

/** Returns the names of an app's access rules, and of this host's default settings. */
async function storedSettingsOf(
  { backend, appDefaults }: Publisher,
  id: string,
): Promise<string[]> {
  const app = await backend.get("apps", id);
  return [...guardedRulesOf(app?.settings), ...Object.keys(appDefaults)];
}
