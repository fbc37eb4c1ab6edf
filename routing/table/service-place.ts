/** Parses the `address` column of a service, including the forms of `#model/rows/service-via.ts`. */
import { restrictedHostOf } from "#model/rows/grants.ts";
import { socketPathOf, splitVia } from "#model/rows/service-via.ts";
import type { Place, ServicePlace, Via } from "../types.ts";
import { parseAddress } from "./table-rows.ts";

/** Returns null if the column is invalid. A Unix socket is invalid without its host. */
export function parseServicePlace(column: string): ServicePlace | null {
  const { address, via } = splitVia(column);
  if (via === undefined) return parseAddress(address);
  const [, name, endpoint] = /^([^@]+)(?:@(.+))?$/.exec(via) ?? [];
  const place = parseTarget(address);
  const relay = endpoint === undefined ? undefined : parseAddress(endpoint);
  if (name === undefined || place === null || relay === null) return null;
  return { ...place, via: { name, relay } };
}

/** Returns whether a service is on an outbound-only host. No other restricted host may omit its relay's address. */
export function isOutboundService({ name, relay }: Via, machineId: string): boolean {
  return relay === undefined && restrictedHostOf(machineId) === name;
}

/** Parses `IP:PORT` or `unix:PATH`. */
export function parseTarget(address: string): Place | null {
  const path = socketPathOf(address);
  return path === null ? parseAddress(address) : { host: path, port: 0 };
}
