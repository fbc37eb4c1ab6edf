/**
 * Connects a replica to the host's stored removals. An edge with a global replica has two instances. They
 * share the files, which is how a removal passes from one cluster to the other.
 */
import { randomInt, type KeyObject } from "node:crypto";
import { setCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { every, type PeriodicTask, repeat } from "#base/periodic-task.ts";
import { watchFiles, type FileWatch } from "#base/file-watch.ts";
import { createPrng } from "#base/prng.ts";
import { Repeats } from "#base/repeats.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import type { BiStream } from "#replica/types.ts";
import { OwnRemoval, REMOVED_TEXT } from "../../../removals/own-removal.ts";
import { RemovalStore } from "../../../removals/removal-store.ts";
import { isAboutHost, isTakeover, type Removal } from "../../../removals/removal.ts";
import { certificatesIn } from "../../../tls/pem-files.ts";
import { retentionNowMs } from "../../retention-clock.ts";
import type { ControlContext } from "../../service.ts";
import { stopWaitingIfLast } from "./last-member.ts";
import type { MemberReport, Survey } from "./member-report.ts";
import { forgetExpired } from "./removal-expiry.ts";
import { RemovalGossip, REMOVALS_TOPIC } from "./removal-gossip.ts";

type Context = Pick<
  ControlContext,
  | "config"
  | "cluster"
  | "stateFolder"
  | "replica"
  | "synced"
  | "resources"
  | "log"
  | "reportRemoved"
>;

export class RemovalEnforcer {
  /** Receives the addresses that a signer has announced, and returns those that this host knows. */
  onSigners: (announced: readonly string[]) => string[] = () => [];
  readonly #certificateFile: string;
  readonly #context: Context;
  readonly #store: RemovalStore;
  readonly #own: OwnRemoval;
  readonly #gossip: RemovalGossip;
  readonly #authorityFile: FileWatch;
  /** Runs on a joined host until its first sync. */
  readonly #peerCheck: PeriodicTask | null;
  readonly #saveFailures = new Repeats();
  #authorities: ReadonlyMap<string, KeyObject>;
  #removedKeys: ReadonlySet<string>;
  #hasSynced = false;
  #isRemoved = false;

  constructor(context: Context, caFile: string, certificateFile: string) {
    const { config, stateFolder, replica, resources, log } = context;
    this.#context = context;
    this.#certificateFile = certificateFile;
    this.#authorityFile = watchFiles([caFile], () => (this.#authorities = readAuthorities(caFile)));
    this.#authorities = readAuthorities(caFile);
    this.#own = new OwnRemoval(stateFolder, certificateFile);
    this.#store = resources.adopt(new RemovalStore(stateFolder, log), (store) => store.close());
    this.#removedKeys = this.#store.keys;
    this.#gossip = new RemovalGossip({
      direct: replica.direct,
      authorities: () => this.#authorities,
      onVerified: (removal) => void (this.#store.add(removal) && this.#save()),
      nowMs: Date.now,
      prng: createPrng(randomInt(2 ** 32)),
    });
    this.#store.watch(config, () => this.#enforce());
    this.#enforce();
    resources.defer(
      replica.direct.listen(REMOVALS_TOPIC, (sender, message) =>
        this.#gossip.receive(sender, message),
      ),
    );
    replica.onRemovalStream((stream) => this.#serve(stream));
    this.#peerCheck = config.renewal === undefined ? null : resources.use(this.#checkPeers());
    void context.synced.then(() => {
      this.#hasSynced = true;
      this.#peerCheck?.stop();
    });
    resources.use(repeat(TICK_MS, () => this.#tick()));
    resources.use(
      every(
        MAINTENANCE_MS,
        () => this.#maintain(),
        (error) => {
          const text = `cannot delete an expired removal: ${errorText(error)}`;
          context.log.warn?.("removal-not-deleted", text);
        },
      ),
    );
  }

  get removals(): Removal[] {
    return this.#store.all;
  }

  /** Returns this member's report for a signer. */
  async report(survey: Survey): Promise<MemberReport> {
    const { config, replica } = this.#context;
    const { readCluster } = await import("./member-report.ts");
    const { identityTextOf } = await import("../enrollment/host-identity.ts");
    const [certificate] = certificatesIn(this.#certificateFile);
    const { member_id, max_mtu, preset } = config.gossip;
    const current = this.removals.filter(({ expiresAtMs }) => expiresAtMs > Date.now());
    return {
      identity: certificate === undefined ? null : identityTextOf(certificate),
      isComplete: replica.completeness.isComplete,
      gossip: { bootstrap: [], cluster_id: replica.clusterId, member_id, max_mtu, preset },
      signers: this.onSigners(survey.signers),
      removals: survey.detail === "full" ? current : [],
      ...(await readCluster(replica, survey)),
    };
  }

  async stop(): Promise<void> {
    await this.#save();
  }

  #checkPeers(): PeriodicTask {
    const { replica, log } = this.#context;
    return every(
      PEER_CHECK_MS,
      () => stopWaitingIfLast(replica, this.removals),
      (error) => log.debug?.("survey-failed", `cannot list the members: ${errorText(error)}`),
    );
  }

  #enforce(): void {
    const { replica, log } = this.#context;
    const before = this.#removedKeys;
    const { all, keys } = this.#store;
    this.#removedKeys = keys;
    replica.revokeKeys(keys);
    this.#gossip.update(all);
    this.#checkOwnRemoval();
    const fresh = all.filter(
      (one) => isAboutHost(one) && !one.keys.every((key) => before.has(key)),
    );
    for (const [node, removals] of Map.groupBy(fresh, ({ name }) => name)) {
      const event = removals.every(isTakeover) ? "replaced by a new host of that name" : "removed";
      const text = `the host ${node} has been ${event}, so connections with its keys are rejected`;
      log.info?.("host-removed", text, { node });
    }
  }

  #checkOwnRemoval(): void {
    const { cluster, log, reportRemoved } = this.#context;
    if (cluster === "global" || this.#own.isRemoved(this.#removedKeys) === this.#isRemoved) return;
    this.#isRemoved = !this.#isRemoved;
    if (this.#isRemoved) log.error("own-host-removed", REMOVED_TEXT);
    setCondition(log, "own-host-removed", this.#isRemoved ? REMOVED_TEXT : null);
    reportRemoved(this.#isRemoved);
  }

  #tick(): void {
    this.#checkOwnRemoval();
    // The replica's certificate watcher logs a CA file that cannot be read.
    if (this.#authorityFile.check().kind === "changed") this.#gossip.update(this.#store.all);
    this.#gossip.tick();
  }

  async #maintain(): Promise<void> {
    const { cluster, replica, stateFolder } = this.#context;
    this.#gossip.update(this.#store.all);
    await this.#store.checkFiles();
    await this.#save();
    if (cluster === "global" || !this.#hasSynced) return;
    await forgetExpired(this.#store, replica, await retentionNowMs(stateFolder));
  }

  /** Responds to each removal from `patina hosts remove` with an empty frame, or the reason for failure. */
  #serve(stream: BiStream): void {
    stream.onFrame(async (frame) => {
      if (frame === null) return stream.finish();
      if (SURVEY_PREFIX.equals(frame.subarray(0, SURVEY_PREFIX.length)))
        return await this.#serveSurvey(stream, Buffer.from(frame).toString());
      const failure = this.#gossip.accept(frame) ?? (await this.#save());
      // The command may delete the host's objects next, which the host must be unable to undo by then.
      if (failure === null) this.#enforce();
      await stream.send(Buffer.from(failure ?? "")).catch(() => stream.abort());
    });
  }

  /** A removed host does not respond, so that a signer does not take its outdated view for the cluster's. */
  async #serveSurvey(stream: BiStream, text: string): Promise<void> {
    if (this.#own.isRemoved(this.#removedKeys)) return stream.abort();
    try {
      const { survey } = await import("./member-report.ts");
      const report = await this.report(survey.parse(parseObject(text)?.["survey"]));
      await stream.send(Buffer.from(JSON.stringify(report)));
    } catch (error) {
      this.#context.log.debug?.("survey-failed", `cannot report to a signer: ${errorText(error)}`);
      stream.abort();
    }
  }

  /** Returns null on success, and otherwise logs and returns the reason. */
  async #save(): Promise<string | null> {
    try {
      await this.#store.save();
      return null;
    } catch (error) {
      const text = `a host's removal is in effect, but cannot be saved yet: ${errorText(error)}`;
      const times = this.#saveFailures.count(performance.now());
      if (times > 0) this.#context.log.error("removal-not-saved", text, { times });
      return text;
    }
  }
}

function readAuthorities(file: string): Map<string, KeyObject> {
  return new Map(certificatesIn(file).map(({ publicKey }) => [pinOf(publicKey), publicKey]));
}

const SURVEY_PREFIX = Buffer.from('{"survey":');
const TICK_MS = 1_000;
/** Leaves time for a member that this host does not know yet to respond. */
const PEER_CHECK_MS = 2_000;
/** Interval for checking files, retrying failed writes and dropping expired removals. */
const MAINTENANCE_MS = 10_000;
