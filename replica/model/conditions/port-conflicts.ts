/** Reports that an app has lost its claim of a TCP port, and ends the report once the conflict is resolved. */
import { evictOldest } from "#base/bounded-map.ts";
import type { Logger } from "#base/logger.ts";
import { clearCondition, raiseCondition } from "./conditions.ts";

export class PortConflicts {
  readonly #log: Logger;
  readonly #loserByPort = new Map<string, unknown>();

  constructor(log: Logger) {
    this.#log = log;
  }

  /** `fields` has the `port`, and the apps `winner` and `loser`. */
  raise(message: string, fields: Readonly<Record<string, unknown>>): void {
    this.#loserByPort.set(String(fields["port"]), fields["loser"]);
    evictOldest(this.#loserByPort, PORTS_MAX);
    raiseCondition(this.#log, "port-conflict", message, fields);
  }

  /** Call it when an app has claimed a port. That resolves the conflicts that the app has lost. */
  claimed(appId: unknown): void {
    for (const [port, loser] of this.#loserByPort) if (loser === appId) this.released(port);
  }

  released(port: string): void {
    if (this.#loserByPort.delete(port)) clearCondition(this.#log, "port-conflict", port);
  }
}

/** Exceeds the number of instances that an expiring condition can have. */
const PORTS_MAX = 16;
