/**
 * The addresses of the site backends `dashboard` and `api`. No socket has these paths. The host that has published
 * the machine connects to one socket in its state directory instead, which no other address can reach.
 */

export const DASHBOARD_ADDRESS = "unix:/@patina/dashboard";
export const API_ADDRESS = "unix:/@patina/api";

/** Returns whether a socket's path stands for an edge's dashboard or API. */
export function isBuiltInPath(path: string): boolean {
  return path === "/@patina/dashboard" || path === "/@patina/api";
}

export function dashboardSocketOf(stateFolder: string): string {
  return `${stateFolder}/dashboard.sock`;
}
