/** Finds the ports of a new host that another program already uses, because each would stop the whole host. */
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { tryAddresses } from "#watchdog/supervisor/held-sockets.ts";
import { environmentOverrides, overridesFromFlags } from "../config/overrides.ts";
import type { HostAddresses } from "./host-config.ts";

/**
 * Moves each API that the operator has not placed to a free port. Commands read its address from the config.
 * The other ports are known to clients or firewalls, so they are only reported.
 */
export async function withFreeApiPorts(
  addresses: HostAddresses,
  {
    set = [],
    hasGlobal,
  }: { readonly set?: readonly string[] | undefined; readonly hasGlobal: boolean },
): Promise<{ addresses: HostAddresses; notes: string[] }> {
  const overrides = [...environmentOverrides(process.env), ...overridesFromFlags(set)];
  const result = { addresses: { ...addresses }, notes: [] as string[] };
  for (const key of hasGlobal
    ? (["api.addr", "global.api.addr"] as const)
    : (["api.addr"] as const)) {
    if (overrides.some((one) => one.key === key) || !(await isTaken(addresses[key]))) continue;
    const { host, port } = splitHostPort(addresses[key]);
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
      // The two APIs have adjacent ports, so a step of two keeps them apart.
      const address = joinHostPort(host, port + SPARE_OFFSET + 2 * attempt);
      if (await isTaken(address)) continue;
      result.addresses[key] = address;
      result.notes.push(`Port ${port} is in use, so ${key} is ${address}.`);
      break;
    }
  }
  return result;
}

/** Returns a warning for each of the config's TCP ports that is in use. */
export async function takenPortWarnings(config: PatinaConfig, isEdge: boolean): Promise<string[]> {
  const { api, global, gossip, proxy, relay, signer, uplink } = config;
  const addressesByKey = {
    "proxy.http": isEdge ? proxy.http : undefined,
    "proxy.tls.addr": isEdge ? proxy.tls.addr : undefined,
    "api.addr": api.addr,
    // The relay listens on the gossip port over TCP.
    "gossip.addr": relay.mode === "off" || uplink !== undefined ? undefined : gossip.addr,
    "signer.addr": signer?.addr,
    "global.api.addr": global?.api.addr,
    "global.gateway.addr": global?.gateway.addr,
  };
  const warnings: string[] = [];
  for (const [key, addresses = []] of Object.entries(addressesByKey))
    for (const address of [addresses].flat())
      if (await isTaken(address))
        warnings.push(
          `${address} is in use. Stop the program that listens there, or change ${key}.`,
        );
  return warnings;
}

async function isTaken(address: string): Promise<boolean> {
  const failures = await tryAddresses([{ name: "", ...splitHostPort(address) }]);
  return failures.some(({ exitCode }) => exitCode === EXIT.portInUse);
}

/** Leads to ports such as 18081, which are below the kernel's ephemeral range. */
const SPARE_OFFSET = 10_000;
const ATTEMPTS_MAX = 50;
