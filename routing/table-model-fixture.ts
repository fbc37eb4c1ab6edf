/**
 * A simple reference model of the routing table, which tests compare the real implementation
 * against.
 */
import { guessRttMs } from "./pick/distance.ts";
import { chooseGroup, chooseService, groupOfService } from "./pick/service-choice.ts";
import {
  isHttp,
  isPassing,
  parseAddress,
  readCheck,
  readHostname,
  readMachine,
  readService,
} from "./table/table-rows.ts";
import type { RowChange, EdgeLocation, TableRow } from "./types.ts";

/** Stores the latest row for each key and computes candidates from scratch. */
export class TableModel {
  readonly #rowByKey = new Map<string, TableRow>();

  /** Applies a row change. A null row is a deletion. */
  apply({ table, key, row }: Pick<RowChange, "table" | "key" | "row">): void {
    const id = JSON.stringify([table, key]);
    if (row === null) this.#rowByKey.delete(id);
    else this.#rowByKey.set(id, { table, key: key.map(String), row: row as TableRow["row"] });
  }

  /** Returns all rows, sorted by table and key. */
  rows(): TableRow[] {
    return sortRows(this.#rowByKey.values());
  }

  /**
   * Returns the candidate keys for a hostname, nearest first, or null if the hostname is unknown.
   */
  candidates(host: string, standpoint: EdgeLocation): string[] | null {
    const hostname = this.#all("hostnames").find((row) => row["hostname"] === host);
    if (hostname === undefined) return null;
    const { appId, service: named } = readHostname(hostname);
    const app = this.#all("apps").find((row) => row["id"] === appId);
    const group = this.#groupOf(appId);
    const found = this.#all("machines")
      .map(readMachine)
      .flatMap((machine) => {
        const services = this.#all("services").map(readService);
        const own = services.filter(({ machineId }) => machineId === machine.id);
        const offer = chooseService(own);
        const fallback = offer !== null && groupOfService(offer) === group ? offer : null;
        const name = named ?? (app?.["default_service"] || fallback);
        const service = own.find((one) => one.name === name);
        const checks = this.#all("checks")
          .map(readCheck)
          .filter((check) => {
            return check.machineId === machine.id && ["", name].includes(check.service);
          });
        const takesTraffic =
          machine.appId === appId &&
          machine.state === "started" &&
          service !== undefined &&
          isHttp(service.protocol) &&
          parseAddress(service.address) !== null &&
          checks.every(({ status }) => isPassing(status));
        if (!takesTraffic) return [];
        const node = this.#all("nodes").find((row) => row["id"] === machine.nodeId);
        const region = machine.region || String(node?.["region"] ?? "");
        const tls = service.protocol === "https" ? "+tls" : "";
        const key = `${machine.id}/${service.name}@${service.address}${tls}`;
        return { key, id: machine.id, rttMs: guessRttMs(standpoint, { region }) };
      });
    const byDistance = found.toSorted(
      (one, other) => one.rttMs - other.rttMs || (one.id < other.id ? -1 : 1),
    );
    return byDistance.map(({ key }) => key);
  }

  /** Returns the group of services that receives an app's requests if no service is named. */
  #groupOf(appId: string): string | null {
    const services = this.#all("services").map(readService);
    const failing = this.#all("checks")
      .map(readCheck)
      .filter(({ status }) => !isPassing(status));
    const machines = this.#all("machines")
      .map(readMachine)
      .filter((one) => one.appId === appId);
    const offers = machines.flatMap(({ id, state }) => {
      const name = chooseService(services.filter(({ machineId }) => machineId === id));
      const isFailing = failing.some(
        (one) => one.machineId === id && ["", name].includes(one.service),
      );
      return name === null
        ? []
        : { group: groupOfService(name), isUp: state === "started" && !isFailing };
    });
    const isServing = (group: string): boolean =>
      offers.some((one) => one.group === group && one.isUp);
    return chooseGroup(
      offers.map(({ group }) => group),
      isServing,
    );
  }

  #all(table: string): TableRow["row"][] {
    return this.rows().flatMap((one) => (one.table === table ? [one.row] : []));
  }
}

/** Sorts rows by table and key. */
export function sortRows(rows: Iterable<TableRow>): TableRow[] {
  const idOf = ({ table, key }: TableRow): string => JSON.stringify([table, key]);
  return [...rows].toSorted((one, other) => (idOf(one) < idOf(other) ? -1 : 1));
}
