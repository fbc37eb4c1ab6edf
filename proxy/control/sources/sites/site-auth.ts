/**
 * Expands a `forward_auth` that names its server by address. The server becomes an app without hostnames, so
 * its machines are relayed like any backend, and the site's own access rules and limits do not act on checks.
 */
import { isObject } from "#model/settings/setting-values.ts";
import { authAppOf } from "../../apps/objects/auth-app.ts";
import { machinesOf, originHostOf, servicesOf } from "./site-backends.ts";
import type { Fields, Reject, SiteObject, SiteOwner } from "./site-types.ts";

interface SiteAuth {
  /** The site's setting `forward_auth`. */
  readonly setting: Fields;
  readonly objects: readonly SiteObject[];
}

/** Returns null unless `written` is a URL, or an object with `url` or `address`. */
export function expandAuth(written: unknown, site: SiteOwner, reject: Reject): SiteAuth | null {
  const fields = typeof written === "string" ? { url: written } : written;
  if (!isObject(fields) || !("url" in fields || "address" in fields)) return null;
  const { url, address, upstream_tls: tls, ...options } = fields;
  const [, origin, urlPath] = (typeof url === "string" && URL_PARTS.exec(url.trim())) || [];
  const services = servicesOf(origin ?? address);
  const path = urlPath ?? options["path"];
  const conflict = ["app", "service", ...("url" in fields ? ["address", "path"] : [])].find(
    (key) => key in fields,
  );
  // The path has no default, because many servers respond to `/` with 200, which would admit every client.
  if (conflict !== undefined || services.length === 0 || path === undefined) {
    reject(["forward_auth", ...(conflict === undefined ? [] : [conflict])], FORMS);
    // The file is invalid already. A valid setting avoids a second error for the same mistake.
    return { setting: { app: site.app, path: "/" }, objects: [] };
  }
  const app = authAppOf(site.app);
  const host = originHostOf(services);
  const settings = {
    auth_from: [site.app],
    ...(host !== null && { upstream_host: host }),
    ...(tls !== undefined && { upstream_tls: tls }),
  };
  const key = "url" in fields ? "url" : "address";
  const group = {
    name: app,
    services,
    path: ["forward_auth", ...(isObject(written) ? [key] : [])],
    isList: Array.isArray(address),
  };
  return {
    setting: { ...options, app, path },
    objects: [
      {
        kind: "apps",
        value: { id: app, settings },
        sitePathOf: (field) => ["forward_auth", ...field.slice(1)],
      },
      ...machinesOf(group, { ...site, app }),
    ],
  };
}

const URL_PARTS = /^((?:[a-z0-9]+:\/\/)?[^/]*[^/:])(\/.*)$/i;
const FORMS =
  "expected a URL with the path of the check, as in http://localhost:9091/api/authz/forward-auth, or an" +
  " object with url, with address and path, or with app and path";
