/**
 * The address of a site's backend `dashboard`. No socket has this path. The host that has published the machine
 * connects to the socket in its state directory instead, which no other address can reach.
 */

export const DASHBOARD_PATH = "/@patina/dashboard";
export const DASHBOARD_ADDRESS = `unix:${DASHBOARD_PATH}`;

export function dashboardSocketOf(stateFolder: string): string {
  return `${stateFolder}/dashboard.sock`;
}
