/** Expands a site with `backends: dashboard` or `backends: api`, which the edge that has the file serves itself. */
import { API_ADDRESS, DASHBOARD_ADDRESS } from "#model/rows/dashboard-address.ts";
import { flag } from "#model/settings/setting-values.ts";
import { itemsOf } from "./site-backends.ts";
import type { Fields, Reject } from "./site-types.ts";

/** Returns the equivalent site with an ordinary backend. Any other site is returned unchanged. */
export function expandDashboard(site: Fields, reject: Reject): Fields {
  const backends = itemsOf(site["backends"]);
  const builtIn = BUILT_IN.find(({ backend }) => backends.includes(backend));
  if (builtIn === undefined) return site;
  const { noun, address, defaults } = builtIn;
  if (backends.length > 1) reject(["backends"], `${noun} must be the site's only backend`);
  if (itemsOf(site["hostnames"]).some((one) => String(one).includes("*")))
    reject(["hostnames"], `${noun} needs hostnames without a wildcard`);
  for (const key of ["tls", "redirect_https"])
    if (site[key] === "off" || flag.read(site[key]) === false)
      reject([key], `${noun} is served only over HTTPS, because it receives tokens`);
  for (const [key, reason] of Object.entries(CONFLICTS))
    if (key in site) reject([key], `does not work with ${noun}, ${reason}`);
  const redirect = site["redirect_https"] ?? "when_ready";
  return { ...defaults, ...site, backends: address, redirect_https: redirect };
}

const BUILT_IN = [
  { backend: "dashboard", noun: "the dashboard", address: DASHBOARD_ADDRESS, defaults: {} },
  {
    backend: "api",
    noun: "the API",
    address: API_ADDRESS,
    // A drain or a step of a deploy can be silent for ten minutes.
    defaults: { response_timeout_ms: "11m", body_timeout_ms: "11m" },
  },
];
const CONFLICTS = {
  basic_auth: "which needs the Authorization header for its token; use ip_allow or forward_auth",
  check: "which runs in the edge itself",
  upstream_host: "which must receive the site's hostname",
};
