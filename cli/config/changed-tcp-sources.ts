/** Finds the TCP services that a host of 0.8 reaches from 127.0.0.1, and this version from 127.64.0.1. */
import { existsSync } from "node:fs";
import Database from "better-sqlite3";
import { CONNECT_AS_SERVICE } from "#model/rows/service-attributes.ts";
import { splitVia } from "#model/rows/service-via.ts";
import { sourceChoiceOf } from "#model/rows/source-address.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { Mode } from "#proxy/config/host-role.ts";
import { toFileError } from "#replica/store/errors.ts";
import { withNamesInFile } from "#replica/store/schema/own-tables.ts";
import { parseTarget } from "#routing/table/service-place.ts";

interface UpgradedHost {
  readonly config: PatinaConfig;
  readonly mode: Mode;
  /** True if the file, the environment or a flag sets `local_services.tcp_connect_as`. */
  readonly isKeySet: boolean;
}

interface ServiceRow {
  readonly label: string;
  readonly address: string;
  readonly protocol: string;
  readonly connectAs: string | null;
}

/**
 * Returns the sorted names of those services as `APP/SERVICE`. It includes stopped machines, which may start
 * later. The host may be running. Throws a `STORE_` error if its database exists but cannot be read.
 */
export function findChangedTcpSources({ config, mode, isKeySet }: UpgradedHost): string[] {
  if (isKeySet || (mode === "agent" && config.relay.mode === "off")) return [];
  const changed = readServices(config.db.path).filter(({ protocol, connectAs, ...row }) => {
    const { address, via } = splitVia(row.address);
    const place = parseTarget(address);
    // The host in `via` makes the last connection. Otherwise each edge does, whoever owns the machine.
    const isDialed =
      via === undefined ? mode === "edge" : via.split("@")[0] === config.replica.node;
    if (place === null || !isDialed) return false;
    return sourceChoiceOf({ ...place, protocol }, connectAs || undefined) === "configured";
  });
  return [...new Set(changed.map(({ label }) => label))].toSorted();
}

function readServices(path: string): ServiceRow[] {
  if (!existsSync(path)) return [];
  let database: Database.Database | null = null;
  try {
    database = new Database(path, { readonly: true });
    // A host that was stopped during its first startup has no tables yet.
    if (
      database.prepare(withNamesInFile(database, "PRAGMA table_info(patina_services)")).get() ===
      undefined
    )
      return [];
    return database.prepare<[], ServiceRow>(withNamesInFile(database, TCP_SERVICES)).all();
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_CORRUPT");
  } finally {
    database?.close();
  }
}

const TCP_SERVICES = `SELECT m.app_id || '/' || s.name AS label, s.address, s.protocol, c.status AS connectAs
  FROM patina_services s JOIN patina_machines m ON m.id = s.machine_id
  LEFT JOIN patina_checks c ON c.machine_id = m.id AND c.service = '${CONNECT_AS_SERVICE}' AND c.name = s.name
  WHERE s.protocol IN ('tcp', 'tls')`;
