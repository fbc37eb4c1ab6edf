/**
 * Runs the background work of `[signer]` and `[renewal]` on the replica's thread. No failure here
 * stops the process, because an edge must keep serving. Failures are logged and retried.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { GossipConfig } from "../../../replica/config.ts";
import type { Replica } from "../../../replica/replica.ts";
import type { PatinaConfig } from "../../config/config.ts";
import type { SignerConfig } from "../../config/enrollment-sections.ts";
import { storeRemovals } from "../../removals/removal-store.ts";
import type { GossipSettings } from "./protocol.ts";
import { isRemoval, isRenewalDue, renewCertificates, type RenewalSource } from "./renewal.ts";
import { exchangeHosts } from "./signer-peers.ts";
import { SignerServer } from "./signer-server.ts";
import { Signer } from "./signer.ts";

interface Enrollment {
  /** Resolves once the signer's port is free and no file is being written. */
  stop(): Promise<void>;
}

interface EnrollmentOptions {
  readonly config: PatinaConfig;
  readonly stateFolder: string;
  readonly replica: Pick<Replica, "gossipAddress" | "clusterId" | "status">;
  readonly log: Logger;
  /** See `Grants.obstacleTo`. */
  readonly restrictedObstacle?: ((name: string) => Promise<string | null>) | undefined;
}

/** Resolves after the signer's first attempt to listen, if this host is a signer. */
export async function startEnrollment(options: EnrollmentOptions): Promise<Enrollment> {
  const { config, stateFolder, log } = options;
  const stopping = new AbortController();
  const { signal } = stopping;
  const tasks: Promise<void>[] = [];
  if (config.signer !== undefined) {
    const { signer, server } = createSigner(config.signer, options);
    await listen(server, log);
    const { peers } = config.signer;
    const publish = () => publishRemovals(signer, options);
    tasks.push(maintainSigner({ signer, server, peers, publish, log }, signal));
  }
  if (config.renewal !== undefined)
    tasks.push(keepRenewing({ ...config, stateFolder }, options, signal));
  return {
    async stop() {
      stopping.abort();
      await Promise.all(tasks);
    },
  };
}

/**
 * Makes one renewal attempt, logs its outcome and returns whether it succeeded. A failure is an alert
 * if the certificates are due or the host has been removed, and a warning otherwise.
 */
export async function attemptRenewal(
  config: RenewalSource,
  { log, nowMs, signal }: { log: Logger; nowMs: number; signal: AbortSignal },
): Promise<boolean> {
  // If the certificates cannot be read, the failure needs attention too.
  let isDue = true;
  const kind = config.uplink === undefined ? "gossip" : "uplink";
  try {
    isDue = await isRenewalDue(config, nowMs);
    const { signer, replaced: files } = await renewCertificates(config, { nowMs, signal });
    if (files.length > 0) {
      const text = `installed new ${kind} certificates or CAs from the signer at ${signer}`;
      log.info?.("certificate-renewed", text, { signer, files });
    }
    return true;
  } catch (error) {
    if (signal.aborted) return false;
    const reason = errorText(error).replaceAll("\n", "; ");
    if (isDue || isRemoval(error)) {
      const text = `the ${kind} certificates cannot be renewed, and will expire: ${reason}`;
      log.error("certificate-renewal-failed", text);
    } else {
      const text = `the ${kind} certificates are not due yet, but a renewal would fail: ${reason}`;
      log.warn?.("signer-unreachable", text);
    }
    return false;
  }
}

/**
 * Contacts a signer long before a renewal is due, to learn about new signers and CAs while the known
 * ones still work. An isolated host does so every minute, to find out whether it has been removed.
 */
async function keepRenewing(
  config: RenewalSource,
  { log, replica }: EnrollmentOptions,
  signal: AbortSignal,
): Promise<void> {
  let retryMs = RETRY_FIRST_MS;
  while (!signal.aborted) {
    const isDone = await attemptRenewal(config, { log, nowMs: Date.now(), signal });
    const delayMs = isDone ? CONTACT_INTERVAL_MS : retryMs;
    retryMs = isDone ? RETRY_FIRST_MS : Math.min(2 * retryMs, CONTACT_INTERVAL_MS);
    // The jitter spreads out hosts that were started together.
    let leftMs = delayMs * (0.5 + Math.random() / 2);
    for (; leftMs > 0 && !signal.aborted; leftMs -= ISOLATED_INTERVAL_MS) {
      await pause(Math.min(leftMs, ISOLATED_INTERVAL_MS), signal);
      // After a failure, the backoff applies instead.
      if (isDone && (replica.status() as { isolation?: unknown }).isolation) break;
    }
  }
}

function createSigner(signerConfig: SignerConfig, options: EnrollmentOptions) {
  const { config, replica, log, restrictedObstacle } = options;
  const gossip = {
    ...sharedSettingsOf(config.gossip),
    bootstrap: [replica.gossipAddress],
    get cluster_id() {
      return replica.clusterId;
    },
  };
  const globalGossip = config.global === undefined ? null : sharedSettingsOf(config.global.gossip);
  const own = { region: config.replica.region, gossip, globalGossip };
  const signer = new Signer({
    config: signerConfig,
    own,
    restrictedObstacle,
    nowMs: () => Date.now(),
  });
  // A name that joins again needs a new removal record, which a restricted host cannot spread itself.
  const onRestrictedJoin = () => publishRemovals(signer, options);
  return {
    signer,
    server: new SignerServer({ config: signerConfig, signer, log, onRestrictedJoin }),
  };
}

function sharedSettingsOf({
  cluster_id,
  member_id,
  max_mtu,
  preset,
}: GossipConfig): GossipSettings {
  return { bootstrap: [], cluster_id, member_id, max_mtu, preset };
}

async function listen(server: SignerServer, log: Logger): Promise<void> {
  try {
    await server.listen();
  } catch (error) {
    const effect = "no host can join or renew its certificates here; retrying in a minute";
    log.error("signer-failed", `the signer cannot start: ${errorText(error)}; ${effect}`);
  }
}

/** Passes the signer's removals to this host's replica, including those recorded by a signer of 0.1. */
async function publishRemovals(
  signer: Signer,
  { config, stateFolder, log }: EnrollmentOptions,
): Promise<void> {
  try {
    const removals = await signer.removals.issue(config.replica.region.toLowerCase(), Date.now());
    await storeRemovals(stateFolder, removals);
  } catch (error) {
    const text = `the signer cannot store its removals for this host: ${errorText(error)}`;
    log.error("removal-not-saved", text);
  }
}

async function maintainSigner(
  parts: {
    signer: Signer;
    server: SignerServer;
    peers: readonly string[];
    publish: () => Promise<void>;
    log: Logger;
  },
  signal: AbortSignal,
): Promise<void> {
  const { signer, server, peers, publish, log } = parts;
  const failing = new Set<string>();
  const exchange = async (peer: string): Promise<void> => {
    try {
      await exchangeHosts(peer, signer, signal);
      failing.delete(peer);
    } catch (error) {
      if (signal.aborted || failing.has(peer)) return;
      failing.add(peer);
      const text = `cannot exchange joined and removed hosts with a peer: ${errorText(error)}`;
      log.warn?.("signer-peer-unreachable", text, { peer });
    }
  };
  while (!signal.aborted) {
    await Promise.all(peers.map(exchange));
    await publish();
    await pause(PEER_INTERVAL_MS, signal);
    if (!server.isListening && !signal.aborted) await listen(server, log);
  }
  await server.close();
}

async function pause(delayMs: number, signal: AbortSignal): Promise<void> {
  await sleep(delayMs, undefined, { signal }).catch((error: unknown) => {
    if (!signal.aborted) throw error;
  });
}

const CONTACT_INTERVAL_MS = 3_600_000;
const ISOLATED_INTERVAL_MS = 60_000;
const RETRY_FIRST_MS = 10_000;
const PEER_INTERVAL_MS = 60_000;
