/**
 * The deny set lists machines, services and hostnames that receive no traffic, regardless of their
 * rows in the routing table.
 *
 * It lets a deletion or a failed health check take effect even though its row is quarantined
 * (withheld from the routing table after causing a stall), because only the row's key and state are
 * read. A machine stays denied while any of its rows denies it. Each denial records the change
 * stream that it came from.
 */
import type { RowChange, StreamNumber } from "../types.ts";
import { REGION_APPS, ROOM } from "../regions/global-rows.ts";
import { isPassing, isRoutableState, readRoom } from "../table/table-rows.ts";

/** Callbacks that are invoked whenever the denials for a machine or hostname change. */
interface DenySetEvents {
  machine(id: string): void;
  hostname(hostname: string): void;
}

/** The service that a row takes out of service, and the change stream that the row came from. */
interface Denial {
  /** The denied service, or an empty string for the whole machine. */
  readonly service: string;
  readonly stream: StreamNumber;
}

/**
 * Tracks the machines, services and hostnames that must receive no traffic ("denied"), together
 * with the rows that deny them.
 */
export class DenySet {
  readonly #events: DenySetEvents | null;
  /** Denials, keyed by machine ID and then by row ID. */
  #byMachine = new Map<string, Map<string, Denial>>();
  #hostnames = new Map<string, StreamNumber>();

  constructor(events: DenySetEvents | null = null) {
    this.#events = events;
  }

  /** Number of denied machines and hostnames. */
  get size(): number {
    return this.#byMachine.size + this.#hostnames.size;
  }

  /** Denies the target of a change that takes something out of service (see `isDown`). */
  deny(change: Pick<RowChange, "table" | "key">, stream: StreamNumber = 0): void {
    const target = targetOf(change);
    if ("hostname" in target) {
      this.#hostnames.set(target.hostname, stream);
      this.#events?.hostname(target.hostname);
      return;
    }
    const { machineId, service } = target;
    this.#set(machineId, rowId(change), { service, stream });
    this.#events?.machine(machineId);
  }

  /**
   * Removes the denial from an earlier version of this row, or from a row in a lower-priority
   * stream that this row shadows.
   */
  allow(change: Pick<RowChange, "table" | "key">, stream: StreamNumber = 0): void {
    if (this.size === 0) return;
    const id = String(change.key[0]);
    if (change.table === "hostnames") {
      const hostname = id.toLowerCase();
      if ((this.#hostnames.get(hostname) ?? -1) < stream) return;
      this.#hostnames.delete(hostname);
      this.#events?.hostname(hostname);
      return;
    }
    const rows = this.#byMachine.get(id);
    const row = rowId(change);
    if (rows === undefined || (rows.get(row)?.stream ?? -1) < stream) return;
    rows.delete(row);
    if (rows.size === 0) this.#byMachine.delete(id);
    this.#events?.machine(id);
  }

  /** Returns whether a service is denied. */
  hasService(machineId: string, serviceName: string): boolean {
    const rows = this.#byMachine.get(machineId);
    if (rows === undefined) return false;
    for (const { service } of rows.values()) {
      if (service === "" || service === serviceName) return true;
    }
    return false;
  }

  /** Returns whether a hostname is denied. The hostname must be in lower case. */
  hasHostname(hostname: string): boolean {
    return this.#hostnames.has(hostname);
  }

  /**
   * Replaces all denials from `stream` with those in `other`, and keeps the denials from the
   * routing table's other change stream.
   */
  replaceWith(other: DenySet, stream: StreamNumber = 0): void {
    const machines = new Set([...this.#byMachine.keys(), ...other.#byMachine.keys()]);
    const hostnames = new Set([...this.#hostnames.keys(), ...other.#hostnames.keys()]);
    for (const [id, rows] of this.#byMachine) {
      for (const [row, denial] of rows) if (denial.stream !== stream) other.#set(id, row, denial);
    }
    for (const [hostname, of] of this.#hostnames) {
      if (of !== stream) other.#hostnames.set(hostname, of);
    }
    this.#byMachine = other.#byMachine;
    this.#hostnames = other.#hostnames;
    for (const id of machines) this.#events?.machine(id);
    for (const hostname of hostnames) this.#events?.hostname(hostname);
  }

  #set(machineId: string, row: string, denial: Denial): void {
    const rows = this.#byMachine.get(machineId) ?? new Map<string, Denial>();
    rows.set(row, denial);
    this.#byMachine.set(machineId, rows);
  }
}

/**
 * Returns whether a change takes something out of service: it deletes a machine, service or
 * hostname, stops a machine, or fails a health check. Quarantine never delays such a change.
 * Deleting a check or a host's row does not count.
 */
export function isDown({ table, row }: Pick<RowChange, "table" | "row">): boolean {
  switch (table) {
    case "machines":
      return row === null || typeof row.state !== "string" || !isRoutableState(row.state);
    case "services":
    case "hostnames":
      return row === null;
    case "checks":
      return row !== null && (typeof row.status !== "string" || !isPassing(row.status));
    default:
      return false;
  }
}

/**
 * Returns whether a change reports that another region has no machines left for an app. The deny
 * set cannot express this and does not need to, because that region's gateways reject the app's
 * requests and the next region is tried.
 */
export function isRegionGone({ table, row }: Pick<RowChange, "table" | "row">): boolean {
  return table === REGION_APPS && readRoom(row) === ROOM.none;
}

/**
 * Returns the hostname or service that a change takes out of service (see `isDown`). An empty
 * `service` means the whole machine.
 */
export function targetOf({
  table,
  key,
}: Pick<RowChange, "table" | "key">):
  | { readonly hostname: string }
  | { readonly machineId: string; readonly service: string } {
  const [first, second] = key;
  const id = String(first);
  if (table === "hostnames") return { hostname: id.toLowerCase() };
  return { machineId: id, service: table === "machines" ? "" : String(second ?? "") };
}

/** Returns a string that identifies a row by its table and key. */
export function rowId({ table, key }: Pick<RowChange, "table" | "key">): string {
  return `${table} ${keyText(key)}`;
}

/**
 * Formats a row key as a single line, as it appears in the watchdog's records of work in progress
 * and in quarantine listings.
 */
export function keyText(key: RowChange["key"]): string {
  let text = key.length === 0 ? "" : String(key[0]);
  for (let at = 1; at < key.length; at += 1) text += `,${String(key[at])}`;
  return text.includes("\n") ? text.replaceAll("\n", " ") : text;
}
