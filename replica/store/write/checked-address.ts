/** Detects that a write changes the address that a health check probes. */
import type Database from "better-sqlite3";
import { splitVia } from "#model/rows/service-via.ts";

interface Machine {
  readonly id: string;
  readonly services: readonly { name: string; address: string; isSameName?: boolean }[];
}

/** Call it before the machine's services are written. A check of a whole machine probes its first service. */
export function hasNewAddress(
  { id, services }: Machine,
  check: { readonly service: string },
  prepare: (sql: string) => Database.Statement,
): boolean {
  const name = check.service || services.map((one) => one.name).toSorted()[0];
  const service = services.find((one) => one.name === name);
  if (service === undefined || service.isSameName === true) return false;
  const stored = prepare(SERVICES).all(id) as { name: string; address: unknown }[];
  // A renamed service is still the same server.
  const sameName = stored.filter((one) => one.name === name);
  const before = sameName.length > 0 ? sameName : stored;
  return (
    before.length > 0 &&
    before.every(({ address }) => splitVia(String(address)).address !== service.address)
  );
}

const SERVICES = "SELECT name, address FROM patina_services WHERE machine_id = ?";
