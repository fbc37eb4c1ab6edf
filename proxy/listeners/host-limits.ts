/** Reads the process's open file limit, and derives its connection limits from it. */
import { readSystemFile } from "#base/system-facts.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { Mode } from "../config/host-role.ts";
import { tcpPlacesOf } from "../config/tcp-ports.ts";
import { type ConnectionLimits, limitConnections } from "./core/connection-limits.ts";

/** Returns the connection limits that the config and the host's resources allow. */
export function connectionLimitsOf(
  { proxy }: Pick<PatinaConfig, "proxy">,
  mode: Mode,
  openFiles = openFilesMax(),
): ConnectionLimits {
  const isEdge = mode === "edge";
  // Each thread duplicates the process's descriptor of every TCP port.
  const portFiles = isEdge ? tcpPlacesOf(proxy).length * (proxy.threads + 1) : 0;
  const found = limitConnections({
    openFiles: Math.max(1, openFiles - portFiles),
    clients: isEdge ? proxy.connections_max : 0,
    threads: isEdge ? proxy.threads : 0,
  });
  return { ...found, openFilesNeeded: found.openFilesNeeded + portFiles };
}

/**
 * Returns a warning if the host's resources allow fewer clients than the config does, or null
 * otherwise. The default `openFiles` is this process's limit, which may differ from that of the installed
 * service.
 */
export function hostShortage(
  config: Pick<PatinaConfig, "proxy">,
  mode: Mode,
  openFiles = openFilesMax(),
): string | null {
  const { clients, limitedBy, openFilesNeeded } = connectionLimitsOf(config, mode, openFiles);
  if (limitedBy === null) return null;
  return (
    `the open file limit, ${openFiles}, allows only ${clients} client connections, but` +
    ` proxy.connections_max is ${config.proxy.connections_max}; connections beyond ${clients} are` +
    ` rejected. Raise the limit to ${openFilesNeeded} (ulimit -n, or LimitNOFILE= of the systemd` +
    " unit), or lower proxy.connections_max"
  );
}

/** Returns the hard open file limit, to which Node raises the soft one, or else the Linux maximum. */
export function openFilesMax(): number {
  const limits = readSystemFile("/proc/self/limits");
  return Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1] ?? UNLIMITED);
}

const UNLIMITED = 2 ** 30;
