/**
 * Writes the cordons of `#model/rows/cordon.ts`, inside the caller's transaction.
 *
 * The operator, an app token and the drain of the machine's host can each hold a machine's one cordon. A mark
 * records if a token or the drain holds it. The operator takes it over from both, and a token from the drain.
 * While the host is drained, a released cordon passes to the drain, so the machine stays out of service.
 */
import {
  CORDON_CHECK,
  DRAIN_CORDON_CHECK,
  hostDrainRowId,
  IS_DRAINABLE,
  TOKEN_CORDON_CHECK,
} from "#model/rows/cordon.ts";
import { customerError } from "./customer-writes.ts";
import type { ObjectRows, ObjectWriter } from "./object-rows.ts";

type Holder = "operator" | "token" | "drain";
type Check = Readonly<Record<"service" | "name", string>>;

export class Cordons {
  readonly #rows: ObjectRows;

  constructor(rows: ObjectRows) {
    this.#rows = rows;
  }

  /** Cordons or uncordons a machine. Throws if a customer tries to remove the operator's cordon. */
  set(id: string, isCordoned: boolean, writer: ObjectWriter): true {
    const holder = writer.ofCustomer === undefined ? "operator" : "token";
    if (holder === "token" && this.#holderOf(id) === "operator") {
      if (isCordoned) return true;
      const text = `the operator has cordoned ${id}, so only an admin token can uncordon it`;
      throw customerError("cordon", text);
    }
    this.#setHolder(id, isCordoned ? holder : this.#isDrained(id, writer) ? "drain" : null, writer);
    return true;
  }

  /** Call it when this host has gained a machine, so that it never receives a request during a drain. */
  machineAdded(id: string, writer: ObjectWriter): void {
    if (this.#isDrained(id, writer) && this.#holderOf(id) === null)
      this.#setHolder(id, "drain", writer);
  }

  /** Starts or ends this host's drain, and updates some of its machines. Returns true if more may remain. */
  setDrained(isDrained: boolean, writer: ObjectWriter): boolean {
    const key = [hostDrainRowId(writer.nodeId)];
    if (isDrained)
      this.#rows.put({ table: "apps", key, values: { node_id: writer.nodeId }, writer });
    else this.#rows.delete("apps", key);
    const { service, name } = isDrained ? CORDON_CHECK : DRAIN_CORDON_CHECK;
    const page = this.#rows.prepare(isDrained ? WITHOUT_CHECK : WITH_CHECK).pluck();
    const ids = page.all(writer.nodeId, service, name) as string[];
    for (const id of ids) this.#setHolder(id, isDrained ? "drain" : null, writer);
    return ids.length === PAGE_ROWS;
  }

  #isDrained(machineId: string, { nodeId }: ObjectWriter): boolean {
    if (this.#rows.read("apps", [hostDrainRowId(nodeId)]) === null) return false;
    return this.#rows.prepare(DRAINABLE).get(machineId) !== undefined;
  }

  #holderOf(id: string): Holder | null {
    const has = ({ service, name }: Check) =>
      this.#rows.read("checks", [id, service, name]) !== null;
    if (!has(CORDON_CHECK)) return null;
    if (has(DRAIN_CORDON_CHECK)) return "drain";
    return has(TOKEN_CORDON_CHECK) ? "token" : "operator";
  }

  #setHolder(id: string, holder: Holder | null, writer: ObjectWriter): void {
    const write = ({ service, name }: Check, status: string, exists: boolean): void => {
      const key = [id, service, name];
      const values = { node_id: writer.nodeId, status };
      if (exists) this.#rows.put({ table: "checks", key, values, writer });
      else this.#rows.delete("checks", key);
    };
    write(CORDON_CHECK, "critical", holder !== null);
    write(TOKEN_CORDON_CHECK, "passing", holder === "token");
    write(DRAIN_CORDON_CHECK, "passing", holder === "drain");
  }
}

/** Number of machines per transaction, which then takes the store a few milliseconds. */
const PAGE_ROWS = 100;
const DRAINABLE = `SELECT 1 FROM patina_machines m WHERE id = ? AND ${IS_DRAINABLE}`;
const MACHINES = "SELECT id FROM patina_machines m WHERE node_id = ?";
const HAS_CHECK =
  "EXISTS (SELECT 1 FROM patina_checks WHERE machine_id = m.id AND service = ? AND name = ?)";
const WITH_CHECK = `${MACHINES} AND ${HAS_CHECK} LIMIT ${PAGE_ROWS}`;
const WITHOUT_CHECK = `${MACHINES} AND ${IS_DRAINABLE} AND NOT ${HAS_CHECK} LIMIT ${PAGE_ROWS}`;
