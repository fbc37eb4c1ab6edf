/** The restricted host's end of the uplink. It connects the API, draining and autostart to a member. */
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { errorText, PatinaError } from "#base/errors.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { isOutboundOnly, type RestrictedIdentity } from "#model/rows/grants.ts";
import { serialTask } from "#base/serial-task.ts";
import { type DirectMessages, STANDALONE_ADDRESS } from "#replica/types.ts";
import { decodeMessages } from "#routing/autostart/autostart-message.ts";
import type { UplinkConfig } from "#proxy/config/uplink-section.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import { retentionNowMs } from "../../../retention-clock.ts";
import { readFormerIps, REPUBLISH_MS, saveFormerIps } from "../../addresses/former-addresses.ts";
import { signerList } from "../../enrollment/protocol.ts";
import { claimedIdentityOf } from "#proxy/tls/restricted-claim.ts";
import type { EdgeGoal } from "../../../apps/objects/drain/drain-message.ts";
import { cancelledError, type DrainResult } from "../../../apps/objects/drain/machine-drains.ts";
import { criticalFirst, firstProblems, type Problem, shortened } from "../../../problem.ts";
import type { ControlContext } from "../../../service.ts";
import {
  DRAINS_MAX,
  type EdgeRelay,
  type HostProblem,
  type MemberMessage,
  type NamedEdge,
  PROBLEM_LENGTH_MAX,
  PROBLEMS_MAX,
} from "../messages.ts";
import { AppQueries } from "./app-queries.ts";
import { MachineSender } from "./machine-sender.ts";
import { MemberDirectory } from "./member-directory.ts";
import { type Link, MemberLinks } from "./member-links.ts";
import { THROTTLED, UplinkStatus, type UplinkSummary } from "./uplink-status.ts";

export class Uplink {
  /** The host's identity according to its certificate. */
  readonly identity: RestrictedIdentity | undefined;
  readonly status: UplinkStatus;
  readonly apps = new AppQueries();
  readonly directory: MemberDirectory;
  /** The addresses of the signers that the member knows, and the listener for them. */
  signers: readonly string[] = [];
  onSigners: (addresses: readonly string[]) => void = () => undefined;
  readonly #context: ControlContext;
  readonly #sender: MachineSender;
  readonly #links: MemberLinks;
  readonly #removals: RemovalStore;
  readonly #removalUpkeep: PeriodicTask;
  /** The callers that wait for the result of each machine. */
  readonly #waiters = new Map<string, Set<() => void>>();
  readonly #drains = new Map<
    string,
    PromiseWithResolvers<DrainResult | null> & { readonly goal: EdgeGoal | undefined }
  >();
  /** Sends one `reach` at a time, and stores the response in `#isCutOff`. */
  readonly #reach = serialTask(async () => {
    if (this.#link === null) return void (this.#isCutOff = true);
    this.#link.frames.send({ kind: "reach" });
    this.#isCutOff = await new Promise<boolean>((resolve) => (this.#onReached = resolve));
  });
  #onReached: (isCutOff: boolean) => void = () => undefined;
  #isCutOff = false;
  readonly #problemsBySource = new Map<string, readonly Problem[]>();
  /** The problems that the current member has received. */
  #sentProblems: readonly HostProblem[] = [];
  #forgetting: PeriodicTask | undefined;
  #link: Link | null = null;
  #edges: readonly NamedEdge[] = [];
  #onEdges: (edges: readonly NamedEdge[]) => void = () => undefined;
  #relays: readonly EdgeRelay[] | null = null;
  #onRelays: (edges: readonly EdgeRelay[]) => void = () => undefined;
  #onAutostart: Parameters<DirectMessages["listen"]>[1] | null = null;
  #isStopped = false;

  private constructor(context: ControlContext, config: UplinkConfig) {
    const { replica, log, metrics, stateFolder } = context;
    this.#context = context;
    this.identity = claimedIdentityOf(certificatesIn(config.cert_file)[0]);
    if (this.identity !== undefined) assertMode(this.identity, context.config);
    this.#removals = new RemovalStore(stateFolder, log);
    this.#removals.watch(context.config, () => this.#links.closeRemoved());
    this.#removalUpkeep = every(
      REMOVAL_UPKEEP_MS,
      () => this.#maintainRemovals(),
      (error) =>
        log.warn?.("removal-not-deleted", `cannot delete an expired removal: ${errorText(error)}`),
    );
    const onProgress = (id: string): void => {
      this.status.changed();
      for (const waiter of this.#waiters.get(id) ?? []) waiter();
    };
    this.#sender = new MachineSender({ store: replica.store, log, onProgress });
    const { node } = context.config.replica;
    this.status = new UplinkStatus({ node, sender: this.#sender, log, metrics });
    this.#links = new MemberLinks({
      wantsRemovals: () => context.config.relay.mode !== "off" || this.#removals.hasDamage,
      files: config,
      isRemoved: (pin) => this.#removals.wasRemoved(pin),
      onLink: (link) => this.#setLink(link),
      onMessage: (message) => this.#receive(message),
      onCopy: () => this.#leaveEdges(),
      onFailure: (failure) => this.#isStopped || this.status.failed(failure),
    });
    this.directory = new MemberDirectory({
      config,
      stateFolder,
      removals: this.#removals,
      log,
      link: () => this.#link,
      onMembers: (members) => this.#links.setMembers(members),
    });
  }

  static async start(context: ControlContext, config: UplinkConfig): Promise<Uplink> {
    await assertOwnDatabase(context);
    const uplink = new Uplink(context, config);
    await uplink.#withholdFormerIps();
    await uplink.#sender.start();
    await uplink.directory.start();
    return uplink;
  }

  /** Carries the messages of autostart, as direct messages do on a member. */
  readonly direct: Pick<DirectMessages, "send" | "listen"> = {
    send: (edge, _topic, payload) =>
      decodeMessages(payload).every((message) =>
        this.#link?.frames.send({ kind: "autostart", edge, message }),
      ),
    listen: (_topic, handler) => {
      this.#onAutostart = handler;
      return () => void (this.#onAutostart = null);
    },
  };

  /**
   * Calls `listener` with the cluster's edges, now and after each change. Without a member, there
   * are none.
   */
  watchEdges(listener: (edges: readonly NamedEdge[]) => void): void {
    this.#onEdges = listener;
    listener(this.#edges);
  }

  /** Identifies this run of the agent in its lease. */
  get instance(): string {
    return this.#links.instance;
  }

  /**
   * Calls `listener` with the edges that an outbound-only host must dial, whenever a member sends them. The
   * last list stays valid without a member. A copy of the host is never accepted, so it dials no edge.
   */
  watchRelays(listener: (edges: readonly EdgeRelay[]) => void): void {
    this.#onRelays = listener;
    if (this.#relays !== null) listener(this.#relays);
  }

  /** Replaces the problems of one of this host's sources. The member shows the first few. */
  setProblems(source: string, problems: readonly Problem[]): void {
    this.#problemsBySource.set(source, problems);
    this.#sendProblems();
  }

  /** Returns the state for `patina status`. */
  summary(): UplinkSummary {
    const { config, shared } = this.#context;
    if (config.uplink?.outbound_only !== true) return this.status.summary();
    const open = shared.metrics.value("patina_relay_outbound_connections");
    const edges = (this.#relays ?? []).map(({ name }) => name).toSorted();
    return { ...this.status.summary(), sessions: { open, edges } };
  }

  rejectionOf(id: string): string | undefined {
    return this.#sender.rejections.get(id);
  }

  /** Waits briefly for the member's result for a machine. Returns null, or the reason why there is none. */
  async confirm(id: string): Promise<string | null> {
    const sender = this.#sender;
    const { promise, resolve } = Promise.withResolvers<void>();
    const waiter = (): void => {
      if (!sender.isPending(id) || sender.delayed.has(id)) resolve();
    };
    const waiters = this.#waiters.getOrInsert(id, new Set()).add(waiter);
    using _limit = setTimeout(resolve, CONFIRM_MS);
    sender.changed([id]);
    await promise;
    waiters.delete(waiter);
    if (waiters.size === 0) this.#waiters.delete(id);
    if (sender.isPending(id))
      return this.status.outage ?? (sender.delayed.has(id) ? THROTTLED : NO_RESPONSE);
    return sender.rejections.has(id) ? null : await this.#confirmReach();
  }

  /** Like `MachineDrains.wait`, but the member polls the edges. */
  async drain(id: string, signal: AbortSignal, goal?: EdgeGoal): Promise<DrainResult> {
    const { replica } = this.#context;
    const cordonedAtMs = (await replica.readMachine(id))?.cordonedAtMs;
    let last: DrainResult = { isDrained: false, edges: [] };
    for (;;) {
      if (this.#isStopped) {
        const text = "the agent is shutting down; the machine stays cordoned, so drain it again";
        throw new PatinaError("DRAIN_CLOSED", text);
      }
      const isCurrent = !this.#sender.isPending(id);
      // A rejected machine has no rows, so the edges cannot count its requests, and start no new ones.
      if (isCurrent && this.rejectionOf(id) !== undefined)
        throw new PatinaError(
          "UPLINK_REJECTED",
          `the machine ${id} is not published: ${this.rejectionOf(id)}`,
        );
      if (isCurrent) last = (await this.#requestDrain(id, goal)) ?? last;
      const machine = await replica.readMachine(id);
      if (!goal && (cordonedAtMs === undefined || machine?.cordonedAtMs !== cordonedAtMs))
        throw cancelledError(id);
      if (last.isDrained || signal.aborted) return last;
      await sleep(DRAIN_PAUSE_MS);
    }
  }

  async stop(options: { readonly leave: boolean }): Promise<void> {
    this.#isStopped = true;
    this.#forgetting?.stop();
    this.#removalUpkeep.stop();
    this.#removals.close();
    this.#sender.stop();
    await Promise.all([this.#links.stop(options), this.directory.stop()]);
  }

  /** Returns null if the member is still connected to its cluster, and otherwise the problem. */
  async #confirmReach(): Promise<string | null> {
    const { promise, resolve } = Promise.withResolvers<string | null>();
    using _limit = setTimeout(resolve, CONFIRM_MS, NO_RESPONSE);
    void this.#reach().then(() => resolve(this.#isCutOff ? (this.status.outage ?? CUT_OFF) : null));
    return await promise;
  }

  /** Another host may have a former address by now. It is forgotten once no machine uses it. */
  async #withholdFormerIps(): Promise<void> {
    const { stateFolder, log } = this.#context;
    const { formerIps } = this.#sender;
    for (const ip of await readFormerIps(stateFolder)) formerIps.add(ip);
    const forget = async (): Promise<void> => {
      if (performance.now() < REPUBLISH_MS) return;
      if (this.#link === null || !this.#sender.forgetUnusedIps()) return;
      await saveFormerIps(stateFolder, [...formerIps]);
    };
    const report = (error: unknown) => log.warn?.("address-not-recorded", errorText(error));
    if (formerIps.size > 0) this.#forgetting = every(REPUBLISH_MS, forget, report);
  }

  async #maintainRemovals(): Promise<void> {
    await this.#removals.checkFiles();
    await this.directory.saveRemovals();
    // Only a host with a relay keeps receiving the removals of all hosts, which would otherwise accumulate.
    if (this.#context.config.relay.mode === "off") return;
    const nowMs = await retentionNowMs(this.#context.stateFolder);
    for (const removal of this.#removals.all) {
      if (removal.expiresAtMs > nowMs) continue;
      await this.#removals.forget(removal.name, (one) => one === removal);
    }
  }

  #requestDrain(id: string, goal: EdgeGoal | undefined): Promise<DrainResult | null> | null {
    if (!this.#drains.has(id) && this.#link !== null && this.#drains.size < DRAINS_MAX) {
      this.#drains.set(id, { ...Promise.withResolvers(), goal });
      this.#link.frames.send({ kind: "drain", id, goal });
    }
    const open = this.#drains.get(id);
    return open !== undefined && open.goal === goal ? open.promise : null;
  }

  #leaveEdges(): void {
    if (this.#relays?.length === 0) return;
    this.#onRelays((this.#relays = []));
    const text =
      "another agent has this host's key, so this one serves nothing until that one has been down" +
      " for two minutes; to switch sooner, stop that agent and restart this one";
    this.#context.log.warn?.("uplink-copy", text);
  }

  #sendProblems(): void {
    const all = criticalFirst([...this.#problemsBySource.values()].flat());
    const problems = firstProblems(all, PROBLEMS_MAX, this.#context.config.replica.node).map(
      (one) => ({ message: shortened(one, PROBLEM_LENGTH_MAX).message, app: one.app }),
    );
    if (isDeepStrictEqual(problems, this.#sentProblems)) return;
    this.#sentProblems = problems;
    this.#link?.frames.send({ kind: "problems", problems });
  }

  #setLink(link: Link | null): void {
    this.#link = link;
    for (const { resolve } of this.#drains.values()) resolve(null);
    this.#drains.clear();
    this.apps.setLink(link);
    this.#onReached(true);
    this.#onEdges((this.#edges = []));
    if (this.#isStopped) return;
    this.#sender.setLink(link);
    this.status.setLink(link);
    this.#sentProblems = [];
    this.#sendProblems();
  }

  #receive(message: MemberMessage): void {
    if (message.kind === "result") this.#sender.receive(message);
    else if (message.kind === "reached") this.#onReached(message.isCutOff);
    else if (message.kind === "compared") this.apps.receive(message);
    else if (message.kind === "describe") this.apps.describe(message);
    else if (message.kind === "removals") void this.directory.addRemovals(message.removals);
    else if (message.kind === "relayTested") this.status.relayTested(message);
    else if (message.kind === "retry") this.#sender.retry();
    else if (message.kind === "autostart")
      this.#onAutostart?.(message.edge, Buffer.from(JSON.stringify([message.message])));
    else if (message.kind === "drained") {
      this.#drains.get(message.id)?.resolve(message.result);
      this.#drains.delete(message.id);
    } else if (message.kind === "cluster") {
      this.#onEdges((this.#edges = message.edges));
      if (message.relays !== undefined) this.#onRelays((this.#relays = message.relays));
      this.directory.learn(message.members);
      this.onSigners((this.signers = signerList.safeParse(message.signers).data ?? []));
    }
  }
}

/** Rejects a config with which no edge could reach the host. */
function assertMode(
  identity: RestrictedIdentity,
  { uplink, relay }: ControlContext["config"],
): void {
  const isCertified = isOutboundOnly(identity);
  if (isCertified ? uplink?.outbound_only && relay.mode === "on" : !uplink?.outbound_only) return;
  const text = isCertified
    ? 'this host has joined as an outbound-only host, so it needs uplink.outbound_only = true and relay.mode = "on"'
    : "uplink.outbound_only: the host must first join again, with a token from patina join-token create --outbound-only";
  throw new PatinaError("CONFIG_INVALID", text);
}

/** Rejects the database of a former member, which contains the whole cluster's secrets and machines. */
async function assertOwnDatabase({ replica, config }: ControlContext): Promise<void> {
  const sql =
    "SELECT id FROM patina_nodes WHERE kind IN ('edge', 'worker') AND address <> ? LIMIT 1";
  if ((await replica.store.select(sql, [STANDALONE_ADDRESS])).length === 0) return;
  const text =
    `${config.db.path} is the database of a cluster member, which a restricted host must not have;` +
    " remove this host, delete its config and its whole data directory, and join it again";
  throw new PatinaError("CONFIG_INVALID", text);
}

/** Time for which an API request waits for the member. It covers a switch after a member's crash. */
const CONFIRM_MS = 2_000;
const NO_RESPONSE = "the member has not responded";
const CUT_OFF = "the member has stored it, but reaches no other member of the cluster";
const DRAIN_PAUSE_MS = 50;
const REMOVAL_UPKEEP_MS = 10_000;
