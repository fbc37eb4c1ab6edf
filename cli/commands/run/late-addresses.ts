/** Delays startup until the host has the addresses of its TCP listeners, which a VPN or DHCP can add late. */
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { splitHostPort } from "#base/net/host-port.ts";
import { lacksAddress } from "#base/net/own-address.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";

/**
 * Waits for the gossip address, and for any address of a systemd service that has run before. Another
 * missing address is probably a typing error, so it is left to fail the startup.
 */
export async function awaitLateAddresses(
  { gossip, db, telemetry }: PatinaConfig,
  listeners: readonly { readonly name: string; readonly host: string }[],
  warn: (text: string) => void,
): Promise<void> {
  const isUnattended = process.env["NOTIFY_SOCKET"] !== undefined && existsSync(db.path);
  const { addr } = telemetry.prometheus;
  const metrics = addr === undefined ? [] : [{ name: "metrics", ...splitHostPort(addr) }];
  for (const { name, host } of [...listeners, ...metrics]) {
    const isExpected = isUnattended || host === splitHostPort(gossip.addr).host;
    if (!isExpected || !(await lacksAddress(host))) continue;
    const text = `waiting for the address ${host} of the ${name} listener (EADDRNOTAVAIL)`;
    warn(`patina: ${text}; if this host's address has changed, update the config and restart`);
    while (await lacksAddress(host)) await sleep(RETRY_MS);
  }
}

const RETRY_MS = 500;
