/** Drives `AddressOwners` on a member: it tracks absent hosts, and follows and reports displacements. */
import { rm } from "node:fs/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import { isLoopbackHost, splitHostPort } from "#base/net/host-port.ts";
import { Repeats } from "#base/repeats.ts";
import { displacementProblem, displacementText } from "#model/rows/displacements.ts";
import type { Displacements } from "#model/rows/displacements.ts";
import { accessOf, addressBasis, parseGrant, parseIdentity } from "#model/rows/grants.ts";
import { readStateFile } from "#base/state-file.ts";
import { adaptively, type AdaptiveTask } from "#base/periodic-task.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { hasRoutingTable } from "../../../config/host-role.ts";
import type { CheckRunner } from "../../apps/checks/check-runner.ts";
import { readGrantRow, writeGrantRow } from "../grants/grant-rows.ts";
import type { ProblemBoard } from "../../monitoring/problems/problem-board.ts";
import type { ControlContext } from "../../service.ts";
import { ClusterView } from "../uplink/member/cluster-view.ts";
import type { RestrictedHosts } from "../uplink/member/restricted-hosts.ts";
import { AddressOwners, type Absence } from "./address-owners.ts";
import { AddressStore, type PlacedService } from "./address-store.ts";
import { pendingArrival, pendingArrivalFileOf, type Arrival } from "./arrival.ts";
import {
  failureOf,
  movedColumn,
  readFormerIps,
  REPUBLISH_MS,
  saveFormerIps,
} from "./former-addresses.ts";
import { HostContact } from "./host-contact.ts";
import { HostReporter } from "./host-reporter.ts";

interface Parts {
  readonly restricted: RestrictedHosts | null;
  readonly board: Pick<ProblemBoard, "set"> | null;
  readonly checks: CheckRunner | null;
}

export class AddressService {
  readonly #context: ControlContext;
  readonly #parts: Parts;
  readonly #view: ClusterView;
  readonly #store: AddressStore;
  readonly #contact: HostContact;
  readonly #owners: AddressOwners;
  readonly #reporter: HostReporter | null;
  readonly #failures = new Repeats();
  #displacements: ReadonlyMap<string, Displacements> = new Map();
  /** Counts the changes to displacements. `#readChanges` is its value at the last read. */
  #changes = 1;
  #readChanges = 0;
  /** Monotonic time at which each host was last up. */
  #upAtMs = new Map<string, number>();
  /** The inputs of the last claims, which are repeated only if these change. */
  readonly #claimed = { rivals: "", services: "", former: "" };
  /** The IP addresses that this host has moved away from. Null until they have been read. */
  #formerIps: readonly string[] | null = null;
  #watch: { close(): void } | null = null;
  #ticks: AdaptiveTask | undefined;
  #hasCheckedArrival = false;
  #isStopped = false;

  constructor(context: ControlContext, parts: Parts) {
    const { config, cluster, replica, log } = context;
    const { restricted } = parts;
    this.#context = context;
    this.#parts = parts;
    const view = (this.#view =
      restricted?.view ?? new ClusterView({ store: replica.store, log, onHost: () => undefined }));
    this.#store = new AddressStore(replica, { isGlobal: cluster === "global" });
    const isRouting = cluster !== "global" && hasRoutingTable(config, context.mode);
    this.#reporter = isRouting ? new HostReporter(context, view, this.#store) : null;
    this.#contact = new HostContact({
      replica,
      view,
      locateCarried: async (host, timeoutMs) => (await restricted?.locate(host, timeoutMs)) ?? null,
    });
    this.#owners = new AddressOwners({
      self: { name: config.replica.node, actorId: replica.actorId },
      view,
      store: this.#store,
      contact: this.#contact,
      isAssigned: (service) => this.#isAssigned(service),
      log,
    });
  }

  async start(): Promise<void> {
    const { config, replica } = this.#context;
    const { restricted, checks } = this.#parts;
    if (restricted === null) await this.#view.start();
    else restricted.onArrival = (arrival) => this.admit(arrival);
    const { node } = config.replica;
    checks?.excludeAddresses((place) => {
      const own = this.#displacements.get(node);
      return own === undefined ? null : displacementProblem(node, own, place);
    });
    const onKeys = (): void => void (this.#changes += 1);
    this.#watch = await watchKeys(replica.store, "apps", {
      only: /@grant\/(?:displaced|moved)\//,
      onKeys,
    });
    if (!this.#isStopped) this.#ticks = adaptively(TICK_MS, () => this.#run());
  }

  /** See `AddressOwners.admit`. Returns false after logging a failure. */
  async admit(arrival: Arrival): Promise<boolean> {
    // If rows are still missing after the wait, the ones that have arrived are better than none.
    if (arrival.isSuccessor === true || !isLoopbackHost(arrival.ip))
      await this.#attempt(() => this.#context.replica.completeness.awaitComplete());
    return await this.#attempt(() => this.#owners.admit(arrival));
  }

  stop(): void {
    this.#isStopped = true;
    this.#ticks?.stop();
    this.#watch?.close();
    this.#contact.stop();
    if (this.#parts.restricted === null) this.#view.stop();
  }

  /** Returns whether there is any other host, whose failure or addresses need prompt ticks. */
  async #run(): Promise<boolean> {
    await this.#attempt(() => this.#tick());
    const hasSettled = this.#hasCheckedArrival && this.#displacements.size === 0;
    return !hasSettled || this.#upAtMs.size > 1;
  }

  async #tick(): Promise<void> {
    const { replica, cluster } = this.#context;
    await this.#read();
    const live = new Set([replica.actorId, ...replica.direct.members()]);
    const absences = this.#findAbsences(live);
    void this.#attempt(async () => await this.#reporter?.update(absences));
    if (cluster !== "global") await this.#leaveFormerAddresses();
    if (!replica.completeness.isComplete) return;
    await this.#claimGossipAddress();
    if (cluster !== "global") {
      if (!this.#hasCheckedArrival) await this.#admitSelf();
      await this.#claimServices(absences);
    }
    const due = [...this.#displacements].filter(([host]) => {
      // A host and its member react immediately. The others take turns, for hosts that cannot.
      const share = (absences.has(host) ? CLEANUPS_PER_TICK : REVIEWS_PER_TICK) / live.size;
      return this.#isServedHere(host) || Math.random() < share;
    });
    await Promise.all(
      due.slice(0, REVIEWS_MAX).map(([host, all]) => this.#owners.review(host, all)),
    );
  }

  async #read(): Promise<void> {
    const changes = this.#changes;
    const before = this.#displacements;
    if (changes === this.#readChanges) return;
    this.#displacements = await this.#store.readAll();
    this.#readChanges = changes;
    // A host that has regained its addresses is running, even if it is unreachable from here.
    for (const host of before.keys())
      if (!this.#displacements.has(host)) this.#upAtMs.set(host, performance.now());
    const problems = [...this.#displacements].flatMap(([subject, all]) =>
      [...all].slice(0, SHOWN_MAX).map(([address, one]) => {
        const message =
          `The machines of ${subject} at ${address} receive no traffic, because ${displacementText(subject, address, one)}.` +
          ` List them with: patina machines list --node ${subject}`;
        return { kind: "source", severity: "warning", subject, message } as const;
      }),
    );
    if (problems.length > 0 || before.size > 0) this.#parts.board?.set("addresses", problems);
  }

  /** Returns the hosts that are down, and the former names of this host. */
  #findAbsences(live: ReadonlySet<string>): Map<string, Absence> {
    const { replica, config } = this.#context;
    const { members, hosts, book } = this.#view;
    const absences = new Map<string, Absence>();
    const upAtMs = new Map<string, number>();
    const nowMs = performance.now();
    for (const host of [...members.keys(), ...hosts]) {
      const actorId = members.get(host)?.actorId;
      const lease = book.holders.get(host);
      const isUp =
        actorId === undefined
          ? lease?.isUp === true && live.has(lease.member)
          : live.has(actorId) && (actorId !== replica.actorId || host === config.replica.node);
      const downAtMs = isUp ? nowMs : (this.#upAtMs.get(host) ?? 0);
      upAtMs.set(host, downAtMs);
      if (isUp) continue;
      const receivedAtMs = replica.pings.receivedMs(actorId ?? "");
      const delayMs = actorId === undefined ? LEASE_DETECTION_MS : DETECTION_MS;
      const seenAtMs = Math.max(receivedAtMs, downAtMs - delayMs, 0);
      absences.set(host, { downAtMs, seenAtMs });
    }
    this.#upAtMs = upAtMs;
    return absences;
  }

  async #admitSelf(): Promise<void> {
    const { stateFolder, config } = this.#context;
    const file = pendingArrivalFileOf(stateFolder);
    const fail = failureOf(file);
    const pending = await readStateFile(file, pendingArrival, { onDamage: "ignore" }).catch(fail);
    if (pending?.name === config.replica.node) await this.#owners.admit(pending, pending.savedAtMs);
    await rm(file, { force: true }).catch(fail);
    this.#hasCheckedArrival = true;
  }

  async #leaveFormerAddresses(): Promise<void> {
    const { replica, stateFolder, config } = this.#context;
    const { isComplete } = replica.completeness;
    this.#formerIps ??= await readFormerIps(stateFolder);
    const canForget = isComplete && performance.now() > REPUBLISH_MS;
    const changes = [replica.versions.head(replica.actorId), this.#readChanges, canForget];
    const inputs = JSON.stringify([isComplete, this.#formerIps.length > 0 && changes]);
    if (inputs === this.#claimed.former) return;
    const key = { kind: "moved", name: config.replica.node } as const;
    const column = movedColumn(key.name, this.#formerIps);
    if (column !== (await readGrantRow(replica, key))) await writeGrantRow(replica, key, column);
    const used = this.#formerIps.length === 0 ? [] : await this.#owners.leave(this.#formerIps);
    if (canForget && used.length < this.#formerIps.length) {
      await saveFormerIps(stateFolder, used);
      this.#formerIps = used;
    }
    this.#claimed.former = inputs;
  }

  async #claimGossipAddress(): Promise<void> {
    const { actorId, gossipAddress } = this.#context.replica;
    if (isLoopbackHost(splitHostPort(gossipAddress).host)) return;
    const rivals = [...this.#view.members.values()].flatMap((one) =>
      one.address === gossipAddress && one.actorId !== actorId ? one.name : [],
    );
    const inputs = JSON.stringify([rivals, this.#readChanges]);
    if (inputs === this.#claimed.rivals) return;
    // Other regions reach this edge through its predecessor's gateway row until they have its own.
    if (this.#context.cluster === "global" && rivals.length > 0) await this.#contact.awaitEdges();
    if (await this.#owners.claimGossipAddress(rivals)) this.#claimed.rivals = inputs;
  }

  async #claimServices(absences: ReadonlyMap<string, Absence>): Promise<void> {
    const { replica, config } = this.#context;
    const version = replica.versions.head(replica.actorId);
    const inputs = JSON.stringify([[...absences.keys()], version, this.#readChanges]);
    if (inputs === this.#claimed.services) return;
    const carried = [...this.#view.hosts].filter((host) => this.#isServedHere(host));
    await this.#owners.claimServices([config.replica.node, ...carried], absences);
    this.#claimed.services = inputs;
  }

  #isServedHere(host: string): boolean {
    const { replica, config } = this.#context;
    const lease = this.#view.book.holders.get(host);
    return host === config.replica.node || (lease?.member === replica.actorId && lease.isUp);
  }

  /** A granted network is not enough, because other hosts may have been granted it too. */
  async #isAssigned({ host: name, appId, ip }: PlacedService): Promise<boolean> {
    const read = async (kind: "identity" | "host" | "pool", of: string): Promise<string> =>
      (await readGrantRow(this.#context.replica, { kind, name: of })) ?? "";
    const identity = parseIdentity(name, await read("identity", name));
    if (identity === null) return false;
    const [ofHost, ofPool] = [await read("host", name), await read("pool", identity.pool ?? "")];
    const access = accessOf(identity, ({ kind }) => parseGrant(kind === "host" ? ofHost : ofPool));
    const basis = addressBasis(access, { appId, ip });
    const isObserved = this.#view.book.holders.get(name)?.isCertified === true;
    return basis === "listed" || (basis === "own" && isObserved);
  }

  async #attempt(work: () => Promise<void>): Promise<boolean> {
    try {
      await work();
      return true;
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      const times = this.#isStopped ? 0 : this.#failures.count(performance.now());
      const text = `cannot record which host has an address, so requests may reach the wrong one: ${errorText(error)}`;
      if (times > 0) this.#context.log.warn?.("address-not-recorded", text, { times });
      return false;
    }
  }
}

const TICK_MS = 500;
/** Reviews of one displaced host by all members together, if it is up and if it is down. */
const REVIEWS_PER_TICK = 1;
const CLEANUPS_PER_TICK = 0.2;
const REVIEWS_MAX = 64;
/** Longest usual time from the death of a member, or of a restricted host, until it is declared down. */
const DETECTION_MS = 60_000;
const LEASE_DETECTION_MS = 10_000;
const SHOWN_MAX = 3;
