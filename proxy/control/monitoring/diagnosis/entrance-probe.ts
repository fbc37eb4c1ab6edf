/**
 * Tests the DNS records of a hostname, and this edge's listener. It never connects to an address from DNS,
 * because a customer chooses those.
 */
import { lookup } from "node:dns/promises";
import { withinLimit } from "#base/time-limit.ts";
import { firstItems } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { isLoopbackHost, splitHostPort } from "#base/net/host-port.ts";
import { isInterfaceAddress } from "#base/net/own-address.ts";
import { addressTest } from "../../../sockets/address-list.ts";
import { type DiagnosedEdge, failed, note, ok, type Step, suspected } from "./steps.ts";
import { testConnection } from "./test-connection.ts";

export function probeEntrance(
  edge: DiagnosedEdge,
  name: string,
  listener: string,
): Promise<Step[]> {
  return Promise.all([dnsStep(edge, name), listenerStep(listener)]);
}

export function isOwnAddress(address: string): boolean {
  return isLoopbackHost(address) || isInterfaceAddress(address);
}

async function dnsStep(
  { config, resolve = resolveBySystem }: DiagnosedEdge,
  name: string,
): Promise<Step> {
  const remedy = `Point the A and AAAA records of ${name} at your edges`;
  let addresses: string[] | null;
  try {
    addresses = await withinLimit(resolve(name), LOOKUP_MS, null);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOTFOUND")
      return failed("dns", `${name} has no A or AAAA record`, remedy);
    return note("dns", `not checked, because this host's resolver has failed: ${errorText(error)}`);
  }
  if (addresses === null)
    return note("dns", "not checked, because this host's resolver does not respond");
  const isPlatform = addressTest(config.acme?.addresses ?? []);
  const foreign = addresses.filter((one) => !isOwnAddress(one) && isPlatform?.(one) !== true);
  if (foreign.length === 0) return ok("dns", `${name} resolves to ${firstItems(addresses)}`);
  const text = `${name} resolves to ${firstItems(foreign)}`;
  if (isPlatform !== null) return failed("dns", `${text}, which is not in acme.addresses`, remedy);
  return suspected(
    "dns",
    `${text}, which this host does not have; that is right only for another edge, a load balancer or NAT`,
    remedy,
  );
}

async function resolveBySystem(name: string): Promise<string[]> {
  return (await lookup(name, { all: true })).map(({ address }) => address);
}

async function listenerStep(listener: string): Promise<Step> {
  const { host, port } = splitHostPort(listener);
  if (port === 0) return note("listener", "not checked, because the system has chosen its port");
  const failure = await testConnection(
    { host: host === "0.0.0.0" || host === "::" ? "127.0.0.1" : host, port },
    null,
  );
  if (failure !== null)
    return failed(
      "listener",
      `${listener}: ${failure.text}`,
      `Allow TCP port ${port} in this host's firewall`,
    );
  if (isLoopbackHost(host))
    return note("listener", `${listener} accepts connections, but only from this host`);
  return ok("listener", `${listener} accepts connections from this host`);
}

const LOOKUP_MS = 4_000;
