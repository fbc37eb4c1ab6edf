/**
 * Checks the machines of restricted hosts against the grants in a routing table. The result depends only
 * on the current rows, and a missing row allows nothing, so the order of arrival does not matter.
 */
import {
  accessOf,
  grantKeyOf,
  grantRowId,
  machineProblem,
  parseGrant,
  parseIdentity,
  restrictedHostOf,
  restrictedOwnerOf,
  type GrantKey,
  type HostAccess,
  type ParsedGrant,
} from "#base/rows/grants.ts";
import type { RowChange, StreamNumber } from "../../types.ts";
import type { Rows } from "../records/rows.ts";
import { readApp } from "../table-rows.ts";

/** Returns the key of a change to a grant or an identity, or null for any other change. */
export function changedGrantOf({ table, key }: Pick<RowChange, "table" | "key">): GrantKey | null {
  return table === "apps" ? grantKeyOf(String(key[0])) : null;
}

export class HostGrants {
  readonly #rows: Rows;
  /** The columns of rows that have changed but are not in the table yet, by row ID. */
  readonly #aheadByRowId = new Map<string, string>();
  /** Caches of existing rows, which any change to a grant clears. */
  readonly #grantByRowId = new Map<string, ParsedGrant>();
  readonly #accessByHost = new Map<string, HostAccess>();

  constructor(rows: Rows) {
    this.#rows = rows;
  }

  /** Returns the restricted host that a machine with a row belongs to, or null if there is none. */
  hostOf(machine: number): string | null {
    const { machines } = this.#rows;
    const id = machines.id(machine);
    if (restrictedHostOf(id) === null) return null;
    return restrictedOwnerOf(id, machines.row(machine)?.nodeId ?? "");
  }

  /** Returns null if the table has no identity for the host. */
  accessOf(name: string): HostAccess | null {
    const known = this.#accessByHost.get(name);
    if (known !== undefined) return known;
    const identity = parseIdentity(name, this.#columnOf(grantRowId({ kind: "identity", name })));
    if (identity === null) return null;
    const access = accessOf(identity, (key) => this.#grantOf(grantRowId(key)));
    this.#accessByHost.set(name, access);
    return access;
  }

  /** Returns why the grants of `host` do not cover one of its machines, or null if they do. */
  problemOf(machine: number, host: string): string | null {
    const [access, row] = [this.accessOf(host), this.#rows.machines.row(machine)];
    if (access === null || row?.nodeId !== host) {
      return `its ID belongs to the restricted host ${host}, whose rows have not all arrived`;
    }
    return machineProblem(access, { ...row, services: [...this.#rows.servicesOf(row.id)] });
  }

  /** Returns the restricted hosts with a record to which a row applies. Without a key, returns all. */
  hostsOf(key: GrantKey | null): string[] {
    if (key !== null && key.kind !== "pool") return [key.name];
    const { nodes } = this.#rows;
    return Array.from(nodes.all(), (node) => nodes.id(node)).filter((name) => {
      const access = this.accessOf(name);
      return access !== null && (key === null || access.identity.pool === key.name);
    });
  }

  /** Records that the table has applied a change to a row, or to all rows if `key` is null. */
  applied(key: GrantKey | null): void {
    if (key === null) this.#aheadByRowId.clear();
    else this.#aheadByRowId.delete(grantRowId(key));
    this.#clearCaches();
  }

  /**
   * Takes a change into account before the table has applied it. Returns the machines that the affected
   * hosts may then not serve, or none if the change is not to a grant.
   */
  anticipate(change: RowChange, stream: StreamNumber): number[] {
    const key = stream === 0 ? changedGrantOf(change) : null;
    if (key === null) return [];
    this.#aheadByRowId.set(
      grantRowId(key),
      change.row === null ? "" : readApp(change.row).settings,
    );
    this.#clearCaches();
    const { nodes } = this.#rows;
    const revoked: number[] = [];
    for (const host of this.hostsOf(key)) {
      let machine = nodes.firstMachine(nodes.find(host));
      for (; machine !== 0; machine = nodes.nextMachine(machine)) {
        if (this.hostOf(machine) === host && this.problemOf(machine, host) !== null)
          revoked.push(machine);
      }
    }
    return revoked;
  }

  #clearCaches(): void {
    this.#grantByRowId.clear();
    this.#accessByHost.clear();
  }

  #grantOf(id: string): ParsedGrant | null {
    const grant = this.#grantByRowId.get(id) ?? parseGrant(this.#columnOf(id));
    if (grant !== null) this.#grantByRowId.set(id, grant);
    return grant;
  }

  /** Rows from the global cluster are ignored. An edge of 0.2 copies its region's grants there. */
  #columnOf(id: string): string {
    const { apps } = this.#rows;
    const ahead = this.#aheadByRowId.get(id);
    if (ahead !== undefined) return ahead;
    const isRegional = this.#rows.streamOf({ table: "apps", key: [id] }) === 0;
    return isRegional ? apps.row(apps.find(id)).settings : "";
  }
}
