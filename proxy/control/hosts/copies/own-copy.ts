/**
 * Finds out whether this copy of a host has been superseded, and then makes the store reject writes until the
 * process exits. The evidence comes from a signer, from a row or a peer's certificate, or from a query to a
 * member. The query is needed because a member that knows of the move rejects this copy's gossip.
 */
import type { X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import { errorText } from "#base/errors.ts";
import { watchFiles, type FileWatch } from "#base/file-watch.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { every } from "#base/periodic-task.ts";
import { withinLimit } from "#base/time-limit.ts";
import { setCondition } from "#model/conditions/conditions.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { STANDALONE_ADDRESS } from "#replica/types.ts";
import { eventTopic, ThreadBus } from "../../../threads/thread-bus.ts";
import { certificatesIn } from "../../../tls/pem-files.ts";
import type { ControlContext } from "../../service.ts";
import { ownRecordOf, readIdentity } from "../enrollment/host-identity.ts";
import { readListedMembers } from "../enrollment/host/renewed-files.ts";
import type { HostRecord } from "../enrollment/protocol.ts";
import type { ClientFiles } from "../uplink/member-connection.ts";
import { queryMember } from "../uplink/queries.ts";
import { isMoveOf, Moves } from "./moves.ts";
import { movedText, readOwnMove, saveOwnMove } from "./own-move.ts";

/** Passes a superseding identity between an edge's two replicas. */
const OWN_MOVE = eventTopic<string>("own-host-moved");

export class OwnCopy {
  readonly moves: Moves;
  /** Called when this host, or any that has connected to it, turns out to have moved. */
  onMove: () => void = () => undefined;
  /** Resolves when a member has responded or the wait has expired. It is null afterwards. */
  firstCheck: Promise<void> | null = null;
  readonly #context: ControlContext;
  readonly #files: ClientFiles;
  readonly #watch: FileWatch;
  readonly #bus: ThreadBus;
  readonly #superseded = new AbortController();
  readonly #stopping = new AbortController();
  #certificate: X509Certificate | undefined;
  #authorities: readonly X509Certificate[] = [];

  constructor(context: ControlContext, files: ClientFiles) {
    this.#context = context;
    this.#files = files;
    const load = (): void => {
      [this.#certificate] = certificatesIn(files.cert_file);
      this.#authorities = certificatesIn(files.ca_file);
    };
    this.#watch = watchFiles([files.cert_file, files.ca_file], load);
    load();
    this.moves = new Moves({
      authorities: () => {
        // The replica's certificate watcher logs a file that cannot be read.
        this.#watch.check();
        return this.#authorities;
      },
      onMove: (identity) => {
        if (!this.#accept(identity)) return this.onMove();
        saveOwnMove(context.stateFolder, identity).catch((error: unknown) => this.#warn(error));
      },
    });
    this.#bus = context.resources.use(new ThreadBus(context.config));
    this.#bus.subscribe(OWN_MOVE, (identity) => void this.#accept(identity));
    context.resources.defer(() => this.#stopping.abort());
  }

  /** Aborts when this copy is found to be superseded. */
  get superseded(): AbortSignal {
    return this.#superseded.signal;
  }

  /** Does not wait for the network. */
  async start(): Promise<void> {
    const { config, cluster, replica, resources, log } = this.#context;
    const own = this.#ownRecord();
    if (own === null || this.#certificate === undefined) return;
    this.moves.find(this.#certificate);
    await this.checkFile();
    const members = await this.#listMembers();
    // A host without peers works at any address.
    if (members.length > 0 && this.#lacksRecordedAddress()) this.#supersede(own);
    if (this.superseded.aborted || cluster === "global") return;
    if (isOutboundOnly({ ip: splitHostPort(own.cluster.address).host })) return;
    if (members.length > 0) this.firstCheck = this.#checkFirst(members);
    if (config.uplink !== undefined) return;
    const checkIfLost = async (): Promise<void> => {
      const isLost = performance.now() - replica.pings.lastReceivedMs > QUERY_INTERVAL_MS;
      if (isLost && !this.superseded.aborted) await this.#query(await this.#listMembers());
    };
    const report = (error: unknown) => log.debug?.("move-not-checked", errorText(error));
    resources.use(every(QUERY_INTERVAL_MS, checkIfLost, report));
  }

  /** Applies a move that a renewal or an earlier process has stored. Never rejects. */
  async checkFile(): Promise<void> {
    const { stateFolder } = this.#context;
    try {
      const identity = await readOwnMove(stateFolder, this.#ownRecord());
      if (identity !== null) this.#accept(identity);
    } catch (error) {
      this.#warn(error);
    }
  }

  async #checkFirst(members: readonly string[]): Promise<void> {
    const { config, synced } = this.#context;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.superseded.addEventListener("abort", () => resolve());
    // A peer that has synced with this copy knows of no move, or has sent the row that shows it.
    if (config.uplink === undefined) void synced.then(resolve);
    void this.#query(members, resolve);
    this.#stopping.signal.addEventListener("abort", () => resolve());
    await withinLimit(promise, FIRST_CHECK_MS, null);
    this.firstCheck = null;
  }

  /** Never rejects. A member that is down, or has a release without this query, is no evidence. */
  async #query(members: readonly string[], onResponse?: () => void): Promise<void> {
    const { signal } = this.#stopping;
    const options = { files: this.#files, responseMs: FIRST_CHECK_MS, signal };
    const queryOne = async (address: string): Promise<void> => {
      try {
        const { identity } = await queryMember(address, { kind: "move" }, options);
        if (typeof identity === "string") this.moves.observe(identity);
        onResponse?.();
      } catch (error) {
        this.#context.log.debug?.("move-not-checked", `${address}: ${errorText(error)}`);
      }
    };
    await Promise.all(members.map(queryOne));
  }

  async #listMembers(): Promise<string[]> {
    const { config, replica } = this.#context;
    if (config.uplink === undefined) {
      const rows = await replica.store.select(MEMBERS, [config.replica.node, STANDALONE_ADDRESS]);
      return rows.map(([address]) => String(address));
    }
    const listed = await readListedMembers(this.#files.cert_file);
    return [...new Set([...listed, ...config.uplink.members])].slice(0, QUERIES_MAX);
  }

  /** Returns whether the config of a member has been given another address without a join. */
  #lacksRecordedAddress(): boolean {
    const { addr, external_addr, tls } = this.#context.config.gossip;
    const { host } = splitHostPort(external_addr ?? addr);
    if (this.#context.config.uplink !== undefined || tls === undefined || tls.insecure)
      return false;
    if (isIP(host) === 0 || ["0.0.0.0", "::"].includes(host)) return false;
    return certificatesIn(tls.cert_file)[0]?.checkIP(host) === undefined;
  }

  /** Handles an authentic identity of any host. Returns whether it has superseded this copy. */
  #accept(identity: string): boolean {
    const own = this.#ownRecord();
    const record = readIdentity(identity);
    if (this.superseded.aborted || !own || !record || !isMoveOf(own, record)) return false;
    this.#supersede(record);
    this.#bus.publish(OWN_MOVE, identity);
    return true;
  }

  #supersede(record: HostRecord): void {
    const { cluster, replica, log, reportRemoved } = this.#context;
    if (this.superseded.aborted) return;
    const text = movedText(record);
    replica.store.rejectWrites(text).catch((error: unknown) => {
      log.debug?.("move-not-checked", errorText(error));
    });
    this.#superseded.abort();
    this.onMove();
    if (cluster === "global") return;
    setCondition(log, "own-host-moved", text);
    reportRemoved(true, "superseded by another copy of this host");
  }

  #warn(error: unknown): void {
    const effect =
      "after a restart, a superseded copy accepts writes until it reaches a signer or a member";
    const text = `cannot use the record of this host's move: ${errorText(error)}; ${effect}`;
    this.#context.log.warn?.("move-not-saved", text);
  }

  /** Reads the certificate again if a join has replaced it. */
  #ownRecord(): HostRecord | null {
    this.#watch.check();
    return this.#certificate === undefined ? null : ownRecordOf(this.#certificate);
  }
}

/** Longest time for which API writes wait after startup. */
const FIRST_CHECK_MS = 2_000;
/** A member of a connected cluster receives a ping or an ack at least every five seconds. */
const QUERY_INTERVAL_MS = 6_000;
const QUERIES_MAX = 3;
const MEMBERS = `SELECT address FROM patina_nodes WHERE kind IN ('edge', 'worker') AND id <> ?
  AND address NOT IN (?, '') ORDER BY random() LIMIT ${QUERIES_MAX}`;
