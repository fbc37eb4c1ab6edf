/**
 * Checks the machines of restricted hosts against the grants in a routing table, and all machines against the
 * addresses that their host has lost. The result depends only on the current rows, and a missing grant allows
 * nothing, so the order of arrival does not matter.
 */
import { displacementProblem, parseDisplacements } from "#model/rows/displacements.ts";
import type { Displacements } from "#model/rows/displacements.ts";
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
} from "#model/rows/grants.ts";
import { isGlobalNode } from "../../regions/global-rows.ts";
import type { RowChange, StreamNumber } from "../../types.ts";
import type { Rows } from "../records/rows.ts";
import { parseAddress, readApp } from "../table-rows.ts";

/** Returns the key of a change to a grant, an identity or a displacement, or null for any other change. */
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
  /** Also caches the absence of a row, because it is read for every machine. */
  readonly #displacementsByHost = new Map<string, Displacements>();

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
    const access = this.accessOf(host);
    const row = this.#rows.machines.row(machine);
    if (access === null || row?.nodeId !== host) {
      return `its ID belongs to the restricted host ${host}, whose rows have not all arrived`;
    }
    return machineProblem(access, { ...row, services: [...this.#rows.servicesOf(row.id)] });
  }

  /** Returns why a machine of `host` is at an address that the host has lost, or null if it is not. */
  displacementOf(machine: number, host: string): string | null {
    const displacements = this.#displacementsOf(host);
    if (displacements.size === 0) return null;
    for (const { address } of this.#rows.servicesOf(this.#rows.machines.id(machine))) {
      const place = parseAddress(address);
      // A gateway can have another IP address than the one that its edge has lost.
      const problem = isGlobalNode(host)
        ? displacementProblem(host, displacements, { host: firstKeyOf(displacements), port: 0 })
        : place && displacementProblem(host, displacements, place);
      if (problem !== null) return problem;
    }
    return null;
  }

  /** Returns the hosts with a record to which a row applies. Without a key, returns those with any row. */
  hostsOf(key: GrantKey | null): string[] {
    if (key !== null && key.kind !== "pool") return [key.name];
    const { nodes } = this.#rows;
    return Array.from(nodes.all(), (node) => nodes.id(node)).filter((name) => {
      const access = this.accessOf(name);
      if (key === null) return access !== null || this.#displacementsOf(name).size > 0;
      return access?.identity.pool === key.name;
    });
  }

  /** Records that the table has applied a change to a row. */
  applied(key: GrantKey): void {
    this.#aheadByRowId.delete(grantRowId(key));
    this.#clearCaches();
  }

  /** Discards the anticipated changes that the table has not applied, and returns their keys. */
  forgetAnticipated(): GrantKey[] {
    const keys = [...this.#aheadByRowId.keys()].flatMap((id) => grantKeyOf(id) ?? []);
    this.#aheadByRowId.clear();
    this.#clearCaches();
    return keys;
  }

  /**
   * Takes a change into account before the table has applied it. Returns the machines that the affected
   * hosts may then not serve, or none if the change is not to a grant.
   */
  anticipate(change: RowChange, stream: StreamNumber): number[] {
    const key = changedGrantOf(change);
    if (key === null || stream !== streamOf(key)) return [];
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
        const isRevoked = this.hostOf(machine) === host && this.problemOf(machine, host) !== null;
        if (isRevoked || this.displacementOf(machine, host) !== null) revoked.push(machine);
      }
    }
    return revoked;
  }

  #clearCaches(): void {
    this.#grantByRowId.clear();
    this.#accessByHost.clear();
    this.#displacementsByHost.clear();
  }

  #displacementsOf(name: string): Displacements {
    const known = this.#displacementsByHost.get(name);
    if (known !== undefined) return known;
    if (this.#displacementsByHost.size >= CACHED_HOSTS_MAX) this.#displacementsByHost.clear();
    const key = { kind: "displaced", name } as const;
    const displacements = new Map([
      ...parseDisplacements(this.#columnOf(grantRowId({ kind: "moved", name }))),
      ...parseDisplacements(this.#columnOf(grantRowId(key), streamOf(key))),
    ]);
    this.#displacementsByHost.set(name, displacements);
    return displacements;
  }

  #grantOf(id: string): ParsedGrant | null {
    const grant = this.#grantByRowId.get(id) ?? parseGrant(this.#columnOf(id));
    if (grant !== null) this.#grantByRowId.set(id, grant);
    return grant;
  }

  /** Rows from the other cluster are ignored. Older edges copy their region's rows to the global one. */
  #columnOf(id: string, stream: StreamNumber = 0): string {
    const { apps } = this.#rows;
    const ahead = this.#aheadByRowId.get(id);
    if (ahead !== undefined) return ahead;
    const isOfStream = this.#rows.streamOf({ table: "apps", key: [id] }) === stream;
    return isOfStream ? apps.row(apps.find(id)).settings : "";
  }
}

/** Returns the change stream whose cluster may have a row. */
function streamOf({ kind, name }: GrantKey): StreamNumber {
  return kind === "displaced" && isGlobalNode(name) ? 1 : 0;
}

function firstKeyOf(displacements: Displacements): string {
  return displacements.keys().next().value ?? "";
}

const CACHED_HOSTS_MAX = 50_000;
