/**
 * Passes the health port's listening socket from the old process of an upgrade to the new one, so
 * that the port is never closed. This needs no help from the supervisor, which may be of an earlier
 * release.
 *
 * The new process opens a mailbox (a Unix datagram socket in the state directory) before the
 * handover. Its name contains the configured address, so the old process finds none if that address
 * changes, or if the new build lacks this feature. The old process then closes the port, and the
 * new one binds it.
 */
import { closeSync, openSync, rmSync } from "node:fs";
import { createHash } from "node:crypto";
import { constants } from "node:os";
import { getSystemErrorName } from "node:util";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import type { HealthSocket } from "#watchdog/watchdog.ts";
import type { Binding } from "../sockets/binding.ts";

interface HealthPortTransferOptions {
  readonly stateFolder: string;
  /** The configured address of the health port, as `host:port`. */
  readonly address: string;
  /** Returns the sockets addon. Without it, no socket is passed. */
  readonly addon: () => Pick<Binding, "openMailbox" | "sendSocket" | "receiveSocket"> | null;
  readonly log: Logger;
}

export class HealthPortTransfer {
  readonly #options: HealthPortTransferOptions;
  #mailbox: number | null = null;

  constructor(options: HealthPortTransferOptions) {
    this.#options = options;
  }

  /** Opens the new process's mailbox. */
  expect(): void {
    const addon = this.#options.addon();
    if (addon === null) return;
    this.#mailbox = this.#withPath((path) => {
      rmSync(path, { force: true });
      return checked(addon.openMailbox(path));
    });
  }

  /** Sends the old process's socket. Returns false if no process expects it. */
  send({ fd, port }: HealthSocket): boolean {
    const addon = this.#options.addon();
    // If the configured port was in use at startup, the new process tries it again.
    const isConfigured = [0, port].includes(splitHostPort(this.#options.address).port);
    if (addon === null || !isConfigured) return false;
    const note = new Uint8Array(Uint16Array.of(port).buffer);
    const isSent = this.#withPath((path) => {
      const result = addon.sendSocket(path, fd, note);
      return result !== -ENOENT && result !== -ECONNREFUSED && checked(result) === 0;
    });
    return isSent === true;
  }

  /** Closes the mailbox, and returns the socket that the old process has sent, if any. */
  receive(): HealthSocket | null {
    const mailbox = this.#mailbox;
    const port = new Uint16Array(1);
    if (mailbox === null) return null;
    this.#mailbox = null;
    const fd = this.#options.addon()?.receiveSocket(mailbox, new Uint8Array(port.buffer)) ?? -1;
    closeSync(mailbox);
    this.#withPath((path) => rmSync(path, { force: true }));
    return fd < 0 ? null : { fd, port: port[0] ?? 0 };
  }

  /**
   * Calls `use` with the mailbox's path, which leads through `/proc` because a socket's path must
   * be short. An error is logged and yields null, because it must not prevent an upgrade.
   */
  #withPath<Result>(use: (path: string) => Result): Result | null {
    const { stateFolder, address, log } = this.#options;
    const name = `health-${createHash("sha256").update(address).digest("hex").slice(0, 8)}.sock`;
    let directory: number | undefined;
    try {
      directory = openSync(stateFolder, "r");
      return use(`/proc/self/fd/${directory}/${name}`);
    } catch (error) {
      const text =
        "the health port cannot be passed to the new process, so it may refuse connections for a" +
        ` moment: ${errorText(error)}`;
      log.warn?.("health-port-not-passed", text, { stateFolder });
      return null;
    } finally {
      if (directory !== undefined) closeSync(directory);
    }
  }
}

function checked(result: number): number {
  if (result < 0) throw new Error(getSystemErrorName(result));
  return result;
}

const { ENOENT, ECONNREFUSED } = constants.errno;
