/**
 * Writes what the connections of a thread have to send once per turn of the event loop: answers that came
 * from several machines leave in one write.
 */
import type { Sockets } from "../sockets/types.ts";

export interface WritesOutput {
  writeOutput(): void;
}

export class OutputTurn {
  readonly #sockets: Pick<Sockets, "afterTurn">;
  #waiting: WritesOutput[] = [];

  constructor(sockets: Pick<Sockets, "afterTurn">) {
    this.#sockets = sockets;
  }

  /** This connection has something to write; said once until it has written. */
  add(connection: WritesOutput): void {
    if (this.#waiting.length === 0) this.#sockets.afterTurn(this.#write);
    this.#waiting.push(connection);
  }

  readonly #write = (): void => {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const connection of waiting) connection.writeOutput();
  };
}
