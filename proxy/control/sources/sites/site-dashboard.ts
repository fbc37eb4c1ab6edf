/** Expands a site with `backends: dashboard`, which publishes the dashboard of the edge that has the file. */
import { DASHBOARD_ADDRESS } from "#model/rows/dashboard-address.ts";
import { flag } from "#model/settings/setting-values.ts";
import { itemsOf } from "./site-backends.ts";
import type { Fields, Reject } from "./site-types.ts";

/** Returns the equivalent site with an ordinary backend. Any other site is returned unchanged. */
export function expandDashboard(site: Fields, reject: Reject): Fields {
  const backends = itemsOf(site["backends"]);
  if (!backends.includes(BACKEND)) return site;
  if (backends.length > 1) reject(["backends"], "the dashboard must be the site's only backend");
  if (itemsOf(site["hostnames"]).some((one) => String(one).includes("*")))
    reject(["hostnames"], "the dashboard needs hostnames without a wildcard");
  for (const key of ["tls", "redirect_https"])
    if (site[key] === "off" || flag.read(site[key]) === false)
      reject([key], "the dashboard is served only over HTTPS, because it receives tokens");
  for (const [key, reason] of Object.entries(CONFLICTS))
    if (key in site) reject([key], `does not work with the dashboard, ${reason}`);
  const redirect = site["redirect_https"] ?? "when_ready";
  return { ...site, backends: DASHBOARD_ADDRESS, redirect_https: redirect };
}

const BACKEND = "dashboard";
const CONFLICTS = {
  basic_auth: "which needs the Authorization header for its token; use ip_allow or forward_auth",
  check: "which runs in the edge itself",
  upstream_host: "which must receive the site's hostname",
};
