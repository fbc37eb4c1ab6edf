/**
 * Runs the relay next to the edge process, so that relayed connections survive that process, and forwards
 * the messages between the two.
 *
 * An upgrade starts a second relay, which shares the port with the first. Whichever of them loses is
 * retired: it stops listening, and carries its streams until they end.
 */
import type { RelayUpdate } from "../relay-messages.ts";
import type { EdgeProcess } from "./driver/edge-process.ts";
import { type RelayHost, SupervisedRelay } from "./driver/supervised-relay.ts";
import type { EdgeConfig } from "./upgrade-files.ts";

type Edge = Pick<EdgeProcess, "notify">;

interface RelayProcessesParts extends RelayHost {
  readonly activeConfig: EdgeConfig;
  /** Returns the active edge process, and the new process of the upgrade in progress. */
  readonly edges: () => Readonly<Record<"active" | "candidate", Edge | undefined>>;
}

export class RelayProcesses {
  readonly #parts: RelayProcessesParts;
  /** Every relay that has not ended, the oldest first. */
  readonly #all = new Set<SupervisedRelay>();
  /** The retired relays that count towards the bound, the oldest first. */
  readonly #retired = new Set<SupervisedRelay>();
  #active: SupervisedRelay | null = null;
  #candidate: SupervisedRelay | null = null;
  #isStopping = false;

  constructor(parts: RelayProcessesParts) {
    this.#parts = parts;
  }

  start(): void {
    this.#active = this.#create(this.#parts.activeConfig);
  }

  /** Starts the relay of an upgrade, if its config has one. */
  prepare(from: EdgeConfig): void {
    this.#candidate = this.#create(from, { isCandidate: true });
  }

  /** Completes an upgrade. Without a new relay, the config has turned it off. */
  promote({ config }: EdgeConfig): void {
    const previous = this.#active;
    const next = (this.#active = this.#candidate);
    this.#candidate = null;
    if (previous === null) return;
    const { retireLimitMs } = config.relay ?? previous.config;
    // If the old edge process has crashed, the upgrade completes before the new relay listens.
    void Promise.resolve(next?.started).then(() =>
      this.#retire(previous, retireLimitMs, config.drainingMax),
    );
  }

  /** Retires the relay of a failed upgrade, which may have accepted connections. */
  rollBack({ config }: EdgeConfig): void {
    const candidate = this.#candidate;
    this.#candidate = null;
    if (candidate === null) return;
    this.#retire(candidate, (config.relay ?? candidate.config).retireLimitMs, config.drainingMax);
  }

  /** Forwards a message from an edge process. Those of standby and draining processes are dropped. */
  forward(edge: Edge, body: unknown): void {
    for (const relay of this.#all) {
      if (this.#edgesOf(relay).includes(edge)) relay.send({ kind: "forward", body });
    }
  }

  /** Starts the shutdown. A second call kills the relays. */
  stop(): void {
    for (const relay of this.#all) {
      relay.send({ kind: "stop" });
      relay.end(this.#isStopping ? 0 : relay.config.stopLimitMs);
    }
    this.#isStopping = true;
  }

  /** Call this when the edge process has exited permanently. Resolves when all relays have. */
  async close(): Promise<void> {
    if (!this.#isStopping) this.stop();
    const text = "the supervisor exits when the relay has drained its connections";
    if (this.#all.size > 0) this.#parts.log.info?.("relay-stopping", text);
    // Only the active relay listens, so it must accept connections until the others have finished.
    await this.#exit([...this.#all].filter((relay) => relay !== this.#active));
    await this.#exit([...this.#all]);
  }

  async #exit(relays: readonly SupervisedRelay[]): Promise<void> {
    for (const relay of relays) relay.send({ kind: "exit" });
    await Promise.all(relays.map(({ ended }) => ended));
  }

  #create({ config, path }: EdgeConfig, { isCandidate = false } = {}): SupervisedRelay | null {
    if (config.relay === undefined) return null;
    let isFirst = true;
    const relay: SupervisedRelay = new SupervisedRelay({
      ...this.#parts,
      config,
      relay: config.relay,
      source: () => {
        const isNext = isFirst ? isCandidate : relay === this.#candidate;
        isFirst = false;
        // A completed upgrade has renamed its config.
        const current = isNext ? path : this.#parts.activeConfig.path;
        return { path: current, isUpgrade: isNext || this.#candidate !== null };
      },
      onUpdate: (pid, update) => this.#notify(relay, pid, update),
    });
    this.#all.add(relay);
    void relay.ended.then(() => {
      this.#all.delete(relay);
      this.#retired.delete(relay);
    });
    return relay;
  }

  #notify(relay: SupervisedRelay, pid: number, update: RelayUpdate): void {
    const { active } = this.#parts.edges();
    for (const edge of this.#edgesOf(relay)) {
      const isOwn = relay === (edge === active ? this.#active : this.#candidate);
      edge.notify({ ...update, pid, isOwn });
    }
  }

  /** The relay of an upgrade listens once it has a list of services, which must be that of the new build. */
  #edgesOf(relay: SupervisedRelay): Edge[] {
    const { active, candidate } = this.#parts.edges();
    const edges = relay === this.#candidate ? [candidate] : [active, candidate];
    return edges.filter((edge) => edge !== undefined);
  }

  #retire(relay: SupervisedRelay, deadlineMs: number, drainingMax = RETIRED_MAX): void {
    if (this.#isStopping) return;
    relay.send({ kind: "retire", deadlineMs });
    relay.end(deadlineMs + KILL_MARGIN_MS);
    // A relay without streams exits immediately, and must not displace one that has some.
    setTimeout(() => {
      if (this.#all.has(relay)) this.#retired.add(relay);
      this.#evictBeyond(Math.min(drainingMax, RETIRED_MAX));
    }, IDLE_EXIT_MS).unref();
  }

  #evictBeyond(retiredMax: number): void {
    for (const oldest of this.#retired) {
      if (this.#retired.size <= retiredMax) return;
      this.#retired.delete(oldest);
      const text = "too many earlier relays are still draining, so the oldest is being stopped";
      this.#parts.log.warn?.("relay-evicted", text, { draining: this.#retired.size });
      oldest.send({ kind: "retire", deadlineMs: EVICTION_MS });
      oldest.end(EVICTION_MS + KILL_MARGIN_MS);
    }
  }
}

/** Bounds the memory that a script can tie up by upgrading in a loop. */
const RETIRED_MAX = 8;
/** Time in which the edges release their idle connections to a retired relay. */
const IDLE_EXIT_MS = 2_000;
/** Time in which the oldest relay can finish its requests and close its WebSockets. */
const EVICTION_MS = 2_000;
/** Time after its deadline in which a relay can reset its connections and exit. */
const KILL_MARGIN_MS = 5_000;
