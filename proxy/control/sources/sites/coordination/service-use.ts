/** Relates a site's app to the app of its auth server. */
import { isObject } from "#model/settings/setting-values.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { settingsOf } from "../../../apps/objects/documents/service-use.ts";
import { authAppOf } from "../../../apps/objects/auth-app.ts";

/** Returns whether a site's app sends its checks to the auth server that the site names by address. */
export function usesAuthServer(app: AppDocument): boolean {
  const auth = settingsOf(app)["forward_auth"];
  return isObject(auth) && auth["app"] === authAppOf(app.id);
}

/** Returns the ID of the site's app, both for that app and for the app of its auth server. */
export function siteIdOf(app: AppDocument): string {
  const [caller] = [settingsOf(app)["auth_from"]].flat();
  return typeof caller === "string" && authAppOf(caller) === app.id ? caller : app.id;
}
