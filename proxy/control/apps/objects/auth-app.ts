/** Names the app of a site's auth server. The replica thread uses this without the schemas of documents. */
import { hash } from "node:crypto";
import { OBJECT_ID } from "#model/rows/object-id.ts";

/** Returns the ID of the app for a site's auth server. */
export function authAppOf(app: string): string {
  const id = `${app}:auth`;
  return OBJECT_ID.test(id) ? id : `${app.slice(0, 100)}:${hash("sha256", app).slice(0, 8)}:auth`;
}
