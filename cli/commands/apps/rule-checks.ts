/** Rejects an input whose access rules cannot work in the cluster, before a command writes anything. */
import { isObject } from "#model/settings/setting-values.ts";
import { isRestricted } from "#proxy/control/sources/app-holds.ts";
import {
  confirmErrors,
  findConditionalErrors,
  type InputObject,
} from "#proxy/control/sources/files/conditional-errors.ts";
import type { DeclaredKind } from "#proxy/control/sources/source-update.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { usageError } from "../../errors.ts";
import { type ApiOptions, getIfExists } from "../client/api-client.ts";
import { listObjects, objectPath } from "../client/objects-client.ts";

/** Throws `USAGE`. `path` is the name of the input. */
export async function assertRulesWork(
  path: string,
  objects: readonly InputObject[],
  api: ApiOptions,
): Promise<void> {
  const listIds = async (kind: "hostnames" | "machines", app: string): Promise<string[]> =>
    (await listObjects<{ id: string }>(api, kind, { app })).map(({ id }) => id);
  const errors = await confirmErrors(findConditionalErrors(objects), {
    // The API knows the edges' defaults, and rejects the app before its hostnames and machines are sent.
    hasDefaultAuth: () => Promise.resolve(true),
    listHostnames: (app) => listIds("hostnames", app),
    hasMachines: async (app) => (await listIds("machines", app)).length > 0,
    async isRestricted(id) {
      const app = await getIfExists<{ settings: object }>(api, objectPath("apps", id));
      return app !== null && isRestricted({ id, settings: columnOf(app.settings) });
    },
  });
  if (errors.length > 0) throw usageError(errors.map(({ text }) => `${path}: ${text}`).join("\n"));
}

/** Returns the parts of an unvalidated request that `assertRulesWork` reads. */
export function outlineOf({
  kind,
  id,
  document: { app, settings },
}: {
  readonly kind: DeclaredKind;
  readonly id: string;
  readonly document: Readonly<Record<string, unknown>>;
}): InputObject {
  const document =
    kind === "apps"
      ? { id, settings: columnOf(isObject(settings) ? settings : {}) }
      : { id, appId: String(app) };
  return { declaration: { kind, document } };
}

/** Returns the stored form of the valid ones among written settings. */
function columnOf(written: object): string | null {
  return APP_SETTINGS.toColumn(APP_SETTINGS.read({ ...written }).settings);
}
