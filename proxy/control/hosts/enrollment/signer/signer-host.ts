/** Runs a signer next to a replica: its listener, its surveys and its exchanges with peers. */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import { backoffMs } from "#base/backoff.ts";
import { assert, errorText } from "#base/errors.ts";
import { createLogger, type Logger } from "#base/logger.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { lacksAddress } from "#base/net/own-address.ts";
import { resolveBootstrap } from "#replica/bootstrap.ts";
import type { GossipConfig } from "#replica/config.ts";
import type { Replica } from "#replica/replica.ts";
import { changedAcmeKeys } from "#proxy/config/acme-section.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { SIGNERS_MAX, type SignerConfig } from "#proxy/config/enrollment-sections.ts";
import { inheritedKeysOf } from "#proxy/config/new-cluster-keys.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { statementIdOf } from "#proxy/removals/removal.ts";
import type { RemovalEnforcer } from "../../removals/removal-enforcer.ts";
import { Alarm } from "../alarm.ts";
import { createMemberClient } from "./member-client.ts";
import type { GossipSettings } from "../protocol.ts";
import { isKeyOf } from "../host/renewal.ts";
import { exchangeHosts } from "./signer-peers.ts";
import { SignerServer } from "./signer-server.ts";
import { retentionNowMs } from "../../../retention-clock.ts";
import { Sweeper } from "./signer-sweep.ts";
import { advertisedAddressOf, Signer, type SignerOptions } from "./signer.ts";
import { UNCONFIRMED_TEXT, unconfirmedTimes } from "./token-revocations.ts";

export interface EnrollmentOptions extends Pick<SignerOptions, "restrictedObstacle" | "announce"> {
  readonly config: PatinaConfig;
  readonly stateFolder: string;
  readonly replica: Pick<Replica, "gossipAddress" | "clusterId" | "status">;
  /** Null on a restricted host. */
  readonly enforcer: Pick<RemovalEnforcer, "report" | "removals"> | null;
  readonly isClockDisputed?: (() => Promise<boolean>) | undefined;
  /** Called after each failed renewal, which may have found that this copy is superseded. */
  readonly onRenewalFailed?: (() => Promise<void>) | undefined;
  readonly quicAddonPath: string | undefined;
  readonly log: Logger;
  /** Receives the reason why this host's signer cannot do its job, or null. It is called periodically. */
  readonly reportSigner: (problem: string | null) => void;
}

export class SignerHost {
  readonly #config: SignerConfig;
  readonly #options: EnrollmentOptions;
  readonly #signer: Signer;
  readonly #server: SignerServer;
  readonly #peerAlarm = new Alarm();
  /** The signers that have announced themselves since the last exchange. */
  readonly #announced = new Set<string>();
  readonly #failingPeers = new Set<string>();
  #published = new Set<string>();
  #listenFailure: string | null = null;
  #listenedAtMs = -Infinity;
  #surveyFailure = "";

  constructor(config: SignerConfig, options: EnrollmentOptions) {
    this.#config = config;
    this.#options = options;
    this.#signer = createSigner(config, options);
    // A name that joins again needs a new removal record, which a restricted host cannot spread itself.
    const onRemovals = () => this.#publishRemovals();
    this.#server = new SignerServer({ config, signer: this.#signer, log: options.log, onRemovals });
  }

  async listen(): Promise<void> {
    const { host } = splitHostPort(this.#config.addr);
    if (await lacksAddress(host)) {
      this.#listenFailure = `the signer is waiting for the address ${host}, which this host lacks`;
      // A missing gossip address is reported separately, and often appears within seconds.
      if (host === splitHostPort(this.#options.config.gossip.addr).host) return;
    }
    this.#listenedAtMs = performance.now();
    try {
      await this.#server.listen();
      this.#listenFailure = null;
      clearCondition(this.#options.log, "signer-failed");
    } catch (error) {
      this.#listenFailure = `the signer cannot start: ${errorText(error)}`;
      const effect = "no host can join or renew its certificates here; retrying in a minute";
      raiseCondition(this.#options.log, "signer-failed", `${this.#listenFailure}; ${effect}`);
    }
  }

  /** Exchanges records with signers that have announced themselves to this host. */
  meet(addresses: readonly string[]): void {
    const fresh = addresses.filter((address) => !this.#signer.addresses.includes(address));
    if (fresh.length === 0 || this.#announced.size >= SIGNERS_MAX) return;
    for (const address of fresh) this.#announced.add(address);
    this.#peerAlarm.ring();
  }

  /** Resolves once `signal` has aborted and the port is free. */
  async run(signal: AbortSignal): Promise<void> {
    // A survey cannot be interrupted, and a dead member would delay the shutdown by its timeout.
    void this.#keepSurveying(signal);
    await Promise.all([this.#keepExchanging(signal), this.#keepChecking(signal)]);
    await this.#server.close();
  }

  async #keepSurveying(signal: AbortSignal): Promise<void> {
    const { census } = this.#signer;
    const alarm = new Alarm();
    const sweeper = new Sweeper(this.#signer);
    for (let round = 0; census !== null && !signal.aborted; round++) {
      try {
        await this.#signer.importReceived();
        await (round === 0 ? census.ready() : census.refresh());
        if (round === 0) this.meet(census.reportedSigners);
        if (!signal.aborted) await census.notifyMembers();
        if (!signal.aborted) await sweeper.sweep(await retentionNowMs(this.#options.stateFolder));
        this.#surveyFailure = "";
      } catch (error) {
        const text = `the signer cannot survey the cluster, and retries: ${errorText(error)}`;
        if (!signal.aborted && text !== this.#surveyFailure)
          this.#options.log.warn?.("signer-survey-failed", text);
        this.#surveyFailure = text;
      }
      // The replica is still finding its peers during the first rounds.
      await alarm.wait(backoffMs(round, { firstMs: 1_000, maxMs: SURVEY_INTERVAL_MS }), signal);
    }
  }

  async #keepExchanging(signal: AbortSignal): Promise<void> {
    const signer = this.#signer;
    while (!signal.aborted) {
      const configured = [advertisedAddressOf(this.#config), ...this.#config.peers];
      const reported = signer.census?.reportedSigners ?? [];
      const candidates = [...new Set([...this.#announced, ...signer.learnedPeers, ...reported])]
        .filter((address) => !configured.includes(address))
        .slice(0, SIGNERS_MAX);
      this.#announced.clear();
      const learn = async (peer: string): Promise<void> => {
        // Signers come and go, so one that the operator has not listed is dropped without a warning.
        const isUp = await exchangeHosts(peer, signer, signal).then(
          () => true,
          () => false,
        );
        const others = signer.learnedPeers.filter((one) => one !== peer);
        signer.learnedPeers = isUp ? [...others, peer].toSorted() : others;
      };
      const exchanges = this.#config.peers.map((peer) => this.#exchange(peer, signal));
      await Promise.all([...exchanges, ...candidates.map(learn)]);
      await this.#publishRemovals();
      await this.#peerAlarm.wait(PEER_INTERVAL_MS, signal);
    }
  }

  async #exchange(peer: string, signal: AbortSignal): Promise<void> {
    try {
      await exchangeHosts(peer, this.#signer, signal);
      this.#failingPeers.delete(peer);
    } catch (error) {
      if (signal.aborted || this.#failingPeers.has(peer)) return;
      this.#failingPeers.add(peer);
      const text = `cannot exchange joined and removed hosts with a peer: ${errorText(error)}`;
      this.#options.log.warn?.("signer-peer-unreachable", text, { peer });
    }
  }

  /** Reports whether the signer can do its job. Commands and the operator change its files directly. */
  async #keepChecking(signal: AbortSignal): Promise<void> {
    const { directory, hosts } = this.#signer;
    const alarm = new Alarm();
    while (!signal.aborted) {
      const isDue = performance.now() - this.#listenedAtMs >= PEER_INTERVAL_MS;
      if (isDue && !this.#server.isListening) await this.listen();
      let problem = this.#listenFailure;
      try {
        await directory.root();
        if (unconfirmedTimes(await hosts.statements()).length > 0) problem ??= UNCONFIRMED_TEXT;
      } catch (error) {
        problem ??= `the signer cannot read its files: ${errorText(error)}`;
      }
      this.#options.reportSigner(problem);
      await alarm.wait(problem === null ? CHECK_INTERVAL_MS : RECHECK_INTERVAL_MS, signal);
    }
  }

  /** Passes the signer's removals to this host's replica, including those recorded by a signer of 0.1. */
  async #publishRemovals(): Promise<void> {
    const { config, stateFolder, log } = this.#options;
    try {
      await this.#signer.importReceived();
      const all = await this.#signer.removals.issue(
        config.replica.region.toLowerCase(),
        Date.now(),
      );
      const ids = all.map((one) => `${statementIdOf(one)} ${one.signatures.at(-1)?.ca}`);
      if (ids.some((id) => !this.#published.has(id))) await storeRemovals(stateFolder, all);
      this.#published = new Set(ids);
    } catch (error) {
      const text = `the signer cannot store its removals for this host: ${errorText(error)}`;
      log.error("removal-not-saved", text);
    }
  }
}

function createSigner(signerConfig: SignerConfig, options: EnrollmentOptions): Signer {
  const { config, replica, enforcer, quicAddonPath: addonPath } = options;
  assert(enforcer !== null, "[signer] requires mutual TLS");
  const gossip = {
    ...sharedSettingsOf(config.gossip),
    bootstrap: [replica.gossipAddress],
    get cluster_id() {
      return replica.clusterId;
    },
  };
  const globalGossip = config.global === undefined ? null : sharedSettingsOf(config.global.gossip);
  const region = config.replica.region.toLowerCase();
  // The replica resolves the same names, and logs their failures.
  const seeds = async () =>
    (await resolveBootstrap(config.gossip.bootstrap, replica.gossipAddress, SILENT)).addresses;
  return new Signer({
    config: signerConfig,
    isOwnKey: (pin) => isKeyOf(config.gossip, pin),
    own: {
      region,
      gossip,
      globalGossip,
      relayMode: config.relay.mode,
      inherited: inheritedKeysOf(config),
      acme: config.acme && changedAcmeKeys(config.acme),
    },
    census: (directory) => ({
      client: createMemberClient(directory, { backend: config.gossip.quic_backend, addonPath }),
      region,
      seeds,
      local: { address: replica.gossipAddress, report: (survey) => enforcer.report(survey) },
      signers: [advertisedAddressOf(signerConfig)],
    }),
    received: () => enforcer.removals,
    restrictedObstacle: options.restrictedObstacle,
    announce: options.announce,
    nowMs: () => Date.now(),
  });
}

function sharedSettingsOf({
  cluster_id,
  member_id,
  max_mtu,
  preset,
}: GossipConfig): GossipSettings {
  return { bootstrap: [], cluster_id, member_id, max_mtu, preset };
}

const SILENT = createLogger({ level: "error", nowMs: Date.now, write: () => undefined });
/** A check reads and parses the signer's files, which is too much work for an idle host to do often. */
const CHECK_INTERVAL_MS = 10_000;
const RECHECK_INTERVAL_MS = 2_000;
const SURVEY_INTERVAL_MS = 10_000;
const PEER_INTERVAL_MS = 60_000;
