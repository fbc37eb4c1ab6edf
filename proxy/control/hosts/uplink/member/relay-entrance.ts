/**
 * Receives uplink connections from the relay, which owns the member's TCP port while it runs. Any
 * local process can reach an abstract socket, so the header that names the client starts with a secret.
 */
import { randomUUID, timingSafeEqual } from "node:crypto";
import type { Socket } from "node:net";
import { UPLINK_ENTRANCE } from "#proxy/relay/topics.ts";
import { ThreadBus } from "#proxy/threads/thread-bus.ts";

export class RelayEntrance {
  readonly path = `\0patina-uplink-${randomUUID()}`;
  readonly #secret = Buffer.from(randomUUID());
  readonly #bus: ThreadBus;

  constructor(config: ConstructorParameters<typeof ThreadBus>[0]) {
    this.#bus = new ThreadBus(config);
    this.#bus.serve(UPLINK_ENTRANCE, (ip) => ({
      path: this.path,
      header: `${this.#secret.toString()}${ip}`.padEnd(HEADER_BYTES),
    }));
  }

  /** Calls `then` with the client's IP address, or closes the socket. */
  readHeader(socket: Socket, then: (ip: string) => void): void {
    const timer = setTimeout(() => socket.destroy(), HEADER_MS).unref();
    socket.on("error", () => socket.destroy());
    // The relay sends the header in one write, which a Unix socket does not split.
    socket.once("readable", () => {
      clearTimeout(timer);
      const header = socket.read(HEADER_BYTES) as Buffer | null;
      const { length } = this.#secret;
      if (
        header?.length === HEADER_BYTES &&
        timingSafeEqual(header.subarray(0, length), this.#secret)
      )
        then(header.toString("latin1", length).trimEnd());
      else socket.destroy();
    });
  }

  close(): void {
    this.#bus.close();
  }
}

const HEADER_BYTES = 128;
const HEADER_MS = 5_000;
