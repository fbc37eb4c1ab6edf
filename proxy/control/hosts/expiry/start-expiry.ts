/**
 * Connects `HostExpiry` to this host's config, certificate and stored removals. It also rejects superseded hosts
 * on gossip connections, and identifies them for the threads that have no database.
 */
import { X509Certificate } from "node:crypto";
import { watchFiles } from "#base/file-watch.ts";
import { PEER_SEEN, PEER_SUPERSEDED, PEERS_WANTED } from "../../../removals/peer-topics.ts";
import { blockedNamesOf } from "../../../removals/removal.ts";
import { RemovalStore } from "../../../removals/removal-store.ts";
import { ThreadBus } from "../../../threads/thread-bus.ts";
import { HOST_POLICIES, verifyHost } from "../../../tls/host-verifier.ts";
import { certificatesIn } from "../../../tls/pem-files.ts";
import { CHECKS_SERVICE } from "../../apps/checks/service.ts";
import { movedColumn, readFormerIps } from "../addresses/former-addresses.ts";
import { COPIES_SERVICE } from "../copies/service.ts";
import type { ControlContext } from "../../service.ts";
import { HostExpiry } from "./host-expiry.ts";

export type GoneHosts = Pick<HostExpiry, "summary" | "isGone" | "unlistedEdges" | "onChange">;

export interface Expiry {
  readonly hosts: GoneHosts &
    Pick<HostExpiry, "hasExpired" | "isTurnToSucceed" | "isEphemeral" | "edges" | "onCopyGone">;
  /** Returns whether a later host has the name in a verified certificate, or a later copy has its key. */
  readonly isSuperseded: (certificate: X509Certificate) => boolean;
  /** Returns the identity of the copy that has superseded a verified certificate, or null. */
  readonly findMove: (certificate: X509Certificate) => string | null;
}

export async function startExpiry(context: ControlContext): Promise<Expiry> {
  const { config, mode, cluster, stateFolder, replica, resources, log } = context;
  const own = context.find(COPIES_SERVICE)?.own;
  const removals = new RemovalStore(stateFolder);
  resources.defer(() => removals.close());
  let isBlockedByName = blockedNamesOf(removals.all);
  let removedKeys = removals.keys;
  const hosts = new HostExpiry({
    replica,
    node: config.replica.node,
    isEdge: mode === "edge",
    isGlobal: cluster === "global",
    goneAfterMs: config.replica.gone_after_secs * 1_000,
    ownIdentity: await watchIdentity(config),
    readMoved: async () =>
      cluster === "global"
        ? null
        : movedColumn(config.replica.node, await readFormerIps(stateFolder)),
    onIdentity: (identity) => own?.moves.observe(identity),
    isRemoved: (name) => isBlockedByName.get(name) === true,
    log,
  });
  // Another copy of this host may have overwritten the results of its checks.
  hosts.onCopyGone(() => context.find(CHECKS_SERVICE)?.runner.refresh());
  await hosts.start();
  resources.defer(() => hosts.stop());
  removals.watch(config, () => {
    isBlockedByName = blockedNamesOf(removals.all);
    removedKeys = removals.keys;
  });
  const isRemoved = (pin: string): boolean => removedKeys.has(pin);
  const isPredecessor = await watchPredecessors(config, hosts, isRemoved);
  const findMove = (certificate: X509Certificate): string | null =>
    own?.moves.find(certificate, (name) => hosts.identitiesOf(name)) ?? null;
  const isSuperseded = (certificate: X509Certificate): boolean =>
    isPredecessor(certificate) || findMove(certificate) !== null;
  const evidence = { isRemoved, isSuperseded };
  // A superseded copy leaves the cluster, because it may have the current copy's actor ID.
  const isRejected = (certificate: X509Certificate): boolean =>
    own?.superseded.aborted === true ||
    !verifyHost(certificate, HOST_POLICIES.gossip, evidence, Date.now()).ok;
  const bus = resources.use(new ThreadBus(config));
  bus.subscribe(PEER_SEEN, (der) => {
    const certificate = new X509Certificate(der);
    if (isSuperseded(certificate)) bus.publish(PEER_SUPERSEDED, certificate.fingerprint256);
  });
  const checkPeers = (): void => {
    if (resources.disposed) return;
    replica.rejectCertificates(isRejected);
    bus.publish(PEERS_WANTED, null);
  };
  checkPeers();
  // A move can be found during a handshake, which must finish first.
  if (own) own.onMove = () => void setImmediate(checkPeers);
  return { hosts, isSuperseded, findMove };
}

async function watchPredecessors(
  { gossip }: ControlContext["config"],
  hosts: HostExpiry,
  isRevoked: (pin: string) => boolean,
): Promise<Expiry["isSuperseded"]> {
  const file = gossip.plaintext ? undefined : gossip.tls?.ca_file;
  if (file === undefined) return () => false;
  const { isPredecessor } = await import("./predecessors.ts");
  const watch = watchFiles([file], () => (trusted = certificatesIn(file)));
  let trusted = certificatesIn(file);
  const authorities = (): readonly X509Certificate[] => {
    // The replica's certificate watcher logs a file that cannot be read.
    watch.check();
    return trusted;
  };
  const identitiesOf = (name: string): string[] => hosts.identitiesOf(name);
  return (certificate) => isPredecessor(certificate, { identitiesOf, authorities, isRevoked });
}

async function watchIdentity({
  gossip,
  replica,
}: ControlContext["config"]): Promise<() => string | null> {
  const file = gossip.plaintext ? undefined : gossip.tls?.cert_file;
  if (file === undefined || replica.publish_node === false) return () => null;
  const { identityColumnOf } = await import("../enrollment/identity-column.ts");
  const read = (): string | null => identityColumnOf(certificatesIn(file)[0], replica.node);
  const watch = watchFiles([file], () => (column = read()));
  let column = read();
  return () => {
    // The replica's certificate watcher logs a file that cannot be read.
    watch.check();
    return column;
  };
}
