/**
 * TLS settings for connections to the gateways of other regions: mutual TLS with the certificates of the
 * global cluster. New connections use renewed files.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { watchFiles, type FileReader, type FileWatch } from "#base/file-watch.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import { readCertificate } from "./certificate-files.ts";
import type { PeerCheck } from "./peer-check.ts";
import { certificatesIn } from "./pem-files.ts";
import { createUpstreamTls, type UpstreamTls } from "./upstream-tls.ts";

/** The keys of `global.gossip.tls` that apply to outgoing connections. */
interface GatewayFiles {
  readonly ca_file?: string | undefined;
  readonly client?: { readonly cert_file: string; readonly key_file: string } | undefined;
}

export class GatewayTls {
  readonly #files: readonly [ca: string, certificate: string, key: string];
  readonly #log: Logger;
  readonly #admitPeer: PeerCheck | undefined;
  #current: UpstreamTls;
  readonly #watch: FileWatch;
  readonly #timer: NodeJS.Timeout;
  readonly #poll = serialTask(async () => {
    const result = await this.#watch.poll();
    if (result.kind !== "failed" || result.isRepeated) return;
    const text = `connections to gateways keep using the previous certificates: ${result.reason}`;
    this.#log.warn?.("certificate-unreadable", text, { files: this.#files });
  });

  /** Throws `CERTIFICATE_UNREADABLE`. */
  constructor(files: GatewayFiles | undefined, log: Logger, admitPeer?: PeerCheck) {
    const { ca_file = "", client } = files ?? {};
    this.#files = [ca_file, client?.cert_file ?? "", client?.key_file ?? ""];
    this.#log = log;
    this.#admitPeer = admitPeer;
    try {
      this.#watch = watchFiles(this.#files, (read) => {
        this.#current = this.#read(read);
      });
      this.#current = this.#read();
    } catch (error) {
      const text = `global.gossip.tls: ca_file or client cannot be used: ${errorText(error)}`;
      throw new PatinaError("CERTIFICATE_UNREADABLE", text, { cause: error });
    }
    this.#timer = setInterval(() => void this.refresh(), CHECK_MS).unref();
  }

  /** Stops checking the files. */
  close(): void {
    clearInterval(this.#timer);
  }

  /** The settings for the next connection. */
  get current(): UpstreamTls {
    return this.#current;
  }

  /** Reloads changed files. If they cannot be used, as in the middle of a renewal, the previous ones stay. */
  refresh(): Promise<void> {
    return this.#poll();
  }

  #read(read?: FileReader): UpstreamTls {
    const [ca_file, cert_file, key_file] = this.#files;
    const tls = createUpstreamTls({
      authorities: certificatesIn(ca_file, read).join(""),
      allowsPartialChain: false,
      certificate: readCertificate({ cert_file, key_file }, read),
    });
    return { ...tls, admitPeer: this.#admitPeer };
  }
}

/** Interval between checks of the files. It matches the interval for listener certificates. */
const CHECK_MS = 5_000;
