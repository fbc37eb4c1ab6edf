/**
 * The part of the certificate store that runs on a replica thread. It writes to that replica's
 * database, and notifies the other threads when rows change.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { Logger } from "#base/logger.ts";
import type { Replica } from "#replica/replica.ts";
import { type RowKey, watchKeys } from "#replica/store/thread/table-follower.ts";
import type { CertificateBackend } from "./certificate-types.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { Mode, Cluster } from "../config/host-role.ts";
import type { TlsCertificate } from "../sockets/types.ts";
import { CertificateStore } from "./certificate-store.ts";
import { EdgeKeyFile } from "./edge-keys.ts";
import { CERTIFICATES_TABLE, isRecordKind, type RecordKind } from "./records.ts";
import { ThreadBus } from "../threads/thread-bus.ts";
import { RECORDS_CHANGED, PUBLISH_RECORDS, FIND_TLS_CHALLENGE } from "./topics.ts";

interface CertificateServiceOptions {
  readonly config: Pick<PatinaConfig, "certificates" | "global" | "replica">;
  readonly mode: Mode;
  readonly cluster: Cluster;
  readonly replica: Pick<Replica, "query" | "publish" | "watchTable" | "completeness">;
  readonly log: Logger;
}

export class CertificateService {
  readonly store: CertificateStore;
  /** True on the replica thread of an edge whose cluster contains the edges of all regions. */
  readonly isHome: boolean;
  readonly #options: CertificateServiceOptions;
  readonly #bus: ThreadBus;
  readonly #listeners: ((name: string, kind: RecordKind) => void)[] = [];
  #isStopped = false;
  /** An open watch keeps the thread alive. */
  #tableWatch: { close(): void } | null = null;
  #answer: (hostname: string) => Promise<TlsCertificate | null> = () => Promise.resolve(null);

  /** Throws `CERTIFICATE_EDGE_KEY` if the configured edge key cannot be read. */
  constructor(options: CertificateServiceOptions) {
    const { config, mode, cluster, replica, log } = options;
    const path = config.certificates.edge_key_file;
    this.#options = options;
    this.#bus = new ThreadBus(config);
    this.store = new CertificateStore({
      query: (statement) => replica.query(statement),
      publish: (statements) => replica.publish(statements),
      // On an edge, the lookup thread logs the changes of the file.
      edgeKeys: path === undefined ? null : new EdgeKeyFile(path, mode === "edge" ? null : log),
    });
    const isWidest = cluster === "global" || config.global === undefined;
    this.isHome = path !== undefined && mode === "edge" && isWidest;
  }

  get completeness(): Replica["completeness"] {
    return this.#options.replica.completeness;
  }

  /**
   * Starts to serve the other threads and to watch the directory, if an edge key is configured. Neither
   * writes before `synced`, because a replica that is catching up would repeat other hosts' writes.
   */
  async start(synced: Promise<void>): Promise<void> {
    const { config, mode, cluster, replica } = this.#options;
    const { edge_key_file: keyFile, directory } = config.certificates;
    let isSynced = false;
    void synced.then(async () => {
      isSynced = true;
      if (directory !== undefined && cluster === "regional") await this.#watch(directory);
    });
    if (keyFile === undefined || mode !== "edge") return;
    this.#tableWatch = await watchKeys(replica, CERTIFICATES_TABLE, {
      onKeys: (keys) => this.#rowsChanged(keys),
    });
    this.#bus.publish(RECORDS_CHANGED, null);
    this.#bus.serve(
      PUBLISH_RECORDS[cluster],
      (statements) => isSynced && replica.publish(statements),
    );
    if (this.isHome) this.#bus.serve(FIND_TLS_CHALLENGE, (hostname) => this.#answer(hostname));
  }

  /** Returns the backend of the API's routes, whose code is loaded on first use. */
  async backend(): Promise<CertificateBackend> {
    const { certificateBackendOf } = await import("./certificate-backend.ts");
    return certificateBackendOf(this.store);
  }

  /** Calls `listener` on an edge after each local or replicated change of a row. */
  onChange(listener: (name: string, kind: RecordKind) => void): void {
    this.#listeners.push(listener);
  }

  /** Sets the source of the certificates for TLS-ALPN-01 challenges (RFC 8737). */
  answerChallenges(answer: (hostname: string) => Promise<TlsCertificate | null>): void {
    this.#answer = answer;
  }

  stop(): void {
    this.#isStopped = true;
    this.#tableWatch?.close();
    this.#bus.close();
  }

  async #watch(path: string): Promise<void> {
    const { WatchedDirectory } = await import("./watched-directory.ts");
    const directory = new WatchedDirectory(
      { path, node: this.#options.config.replica.node },
      this.store,
      this.#options.log,
    );
    while (!this.#isStopped) {
      await directory.scan();
      await sleep(SCAN_PERIOD_MS, undefined, { ref: false });
    }
  }

  #rowsChanged(changed: readonly RowKey[]): void {
    const keys = changed.flatMap(([name, kind]) =>
      typeof name === "string" && isRecordKind(kind) ? [[name, kind] as const] : [],
    );
    this.#bus.publish(RECORDS_CHANGED, keys);
    for (const key of keys) for (const listener of this.#listeners) listener(...key);
  }
}

const SCAN_PERIOD_MS = 5_000;
