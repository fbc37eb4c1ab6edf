/**
 * Renews a joined host's gossip certificates, and updates its trusted CAs, signers and removals.
 *
 * The host keeps its keys. Each file can therefore be replaced on its own, and a crash never leaves
 * a certificate next to a key that does not match it. The replica and the gateway notice the new
 * files through their certificate watchers.
 */
import { X509Certificate } from "node:crypto";
import { readFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import type { z } from "zod";
import { certificatesAmong, readPemBlocks } from "#base/net/pem.ts";
import { assert, PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import type { RenewalClock } from "#base/net/renewal-rule.ts";
import { readStateFile } from "#base/state-file.ts";
import type { GossipConfig } from "#replica/config.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import type { UplinkConfig } from "#proxy/config/uplink-section.ts";
import { OwnRemoval } from "#proxy/removals/own-removal.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import type { Arrival } from "../../addresses/arrival.ts";
import { isMoveOf } from "../../copies/moves.ts";
import { movedText, readOwnMove, saveOwnMove } from "../../copies/own-move.ts";
import { identityTextOf, ownRecordOf } from "../host-identity.ts";
import {
  isFromSigner,
  renewal,
  restrictedRenewal,
  signerList,
  STATUS_REMOVED,
  STATUS_REPLACED,
  type Credentials,
  type HostRecord,
  type Renewal,
  type RenewRequest,
} from "../protocol.ts";
import {
  hasNewIdentity,
  isDue,
  readCertificate,
  replaceIfChanged,
  membersFileOf,
} from "./renewed-files.ts";
import { voucherOf } from "#proxy/tls/restricted-claim.ts";
import { installRestricted } from "./restricted-renewal.ts";
import { callSigner, statusesOf, trySigners } from "../signer-client.ts";

export type RenewalSource = Pick<PatinaConfig, "gossip" | "global" | "renewal" | "uplink"> & {
  readonly stateFolder: string;
};

interface RenewalOutcome {
  /** The signer that responded. */
  readonly signer: string;
  /** The certificate and CA files that were replaced. */
  readonly replaced: readonly string[];
  readonly host: HostRecord;
  readonly arrival: Arrival | undefined;
}

interface RenewalOptions extends RenewalClock {
  readonly force?: boolean;
  readonly signal?: AbortSignal;
  /** Signers to try before the known ones. */
  readonly signers?: readonly string[];
  readonly boot?: RenewRequest["boot"];
  readonly token?: RenewRequest["token"];
  readonly localAddress?: string | undefined;
}

/** The files of a host's membership in one cluster. */
type MemberFiles = Record<keyof Credentials | "clientKey", string>;

/**
 * Contacts the signers in turn, and installs new certificates if the current ones are due, come from
 * a CA that is being replaced, have an outdated identity, or `force` is set. Rejects like `trySigners`.
 */
export async function renewCertificates(
  config: RenewalSource,
  options: RenewalOptions,
): Promise<RenewalOutcome> {
  const { uplink, stateFolder } = config;
  const own = new OwnRemoval(stateFolder, uplink?.cert_file ?? filesOf(config.gossip).server);
  const renewing = uplink ? renewRestricted(config, uplink, options) : renewMember(config, options);
  const outcome = await renewing.catch(async (error: unknown) => {
    if (isRemoval(error)) await own.setRejected(true);
    throw error;
  });
  await own.setRejected(false);
  return outcome;
}

async function renewMember(
  config: RenewalSource,
  options: RenewalOptions,
): Promise<RenewalOutcome> {
  const { signer, response } = await requestRenewal(config, renewal, options);
  if (options.boot === undefined) await assertNotMoved(config, response.cluster.client);
  const replaced = await installRenewal(config, response, options);
  const host = recordIn(response.cluster.client);
  return { signer, replaced, host, arrival: response.arrival };
}

/**
 * Records that a copy of this host has joined from another address, and throws `SIGNER_REFUSED`. With the
 * certificate for that address, this host would pass for the current copy.
 */
async function assertNotMoved(config: RenewalSource, clientPem: string): Promise<void> {
  const own = ownRecordOf(await readCertificate(clientFilesOf(config).client));
  const latest = recordIn(clientPem);
  if (own === null || !isMoveOf(own, latest)) return;
  await saveOwnMove(config.stateFolder, identityTextOf(new X509Certificate(clientPem)) ?? "");
  const fix = "stop this copy, or stop the other one and repeat the join here";
  throw new PatinaError("SIGNER_REFUSED", `${movedText(latest)}; ${fix}`);
}

/** Stores a signer's response to a member, and returns the certificate and CA files that it replaced. */
export async function installRenewal(
  config: RenewalSource,
  response: Renewal,
  options: Pick<RenewalOptions, keyof RenewalClock | "force">,
): Promise<string[]> {
  const files = filesOf(config.gossip);
  const replaced = await install(files, response.cluster, options);
  await saveMembers(files, response.members);
  const globalFiles = await globalFilesOf(config);
  if (globalFiles !== null) {
    if (response.global === null) {
      const text = `the signer at ${response.signers[0]} issued no certificates for global.gossip.tls`;
      const fix = "check that its signer.ca_dir contains the global CA";
      throw new PatinaError("SIGNER_REFUSED", `${text}; ${fix}`);
    }
    replaced.push(...(await install(globalFiles, response.global, options)));
    await saveMembers(globalFiles, response.globalMembers);
  }
  await replaceIfChanged(signersFileOf(files), JSON.stringify(response.signers));
  await storeRemovals(config.stateFolder, response.removals);
  return replaced;
}

/** Returns the signers from the host's last renewal, or the configured ones if there has been none. */
export async function currentSigners(config: RenewalSource): Promise<string[]> {
  const file = signersFileOf(clientFilesOf(config));
  // If the file is damaged, the configured signers are used, and their response replaces it.
  const learned = (await readStateFile(file, signerList, { onDamage: "ignore" })) ?? [];
  return learned.length > 0 ? learned : [...(config.renewal?.signers ?? [])];
}

/** Returns whether any of the host's gossip certificates is due. */
export async function isRenewalDue(config: RenewalSource, clock: RenewalClock): Promise<boolean> {
  if (config.uplink) return await isDue(await readCertificate(config.uplink.cert_file), clock);
  const clusters = [filesOf(config.gossip), await globalFilesOf(config)];
  for (const { server, client } of clusters.filter((files) => files !== null)) {
    for (const file of [server, client])
      if (await isDue(await readCertificate(file), clock)) return true;
  }
  return false;
}

/** Returns whether a pin belongs to the key in a member's own certificate. */
export async function isKeyOf({ tls }: GossipConfig, pin: string): Promise<boolean> {
  return tls !== undefined && pinOf((await readCertificate(tls.cert_file)).publicKey) === pin;
}

/** Returns whether an error from `renewCertificates` means that the host has been removed or replaced. */
export function isRemoval(error: unknown): boolean {
  return statusesOf(error).some(
    (status) => status === STATUS_REMOVED || status === STATUS_REPLACED,
  );
}

async function renewRestricted(
  config: RenewalSource,
  uplink: UplinkConfig,
  options: RenewalOptions,
): Promise<RenewalOutcome> {
  const { signer, response } = await requestRenewal(config, restrictedRenewal, options);
  if (options.boot === undefined) await assertNotMoved(config, response.client);
  const replaced = await installRestricted(uplink, response, options);
  await replaceIfChanged(signersFileOf(clientFilesOf(config)), JSON.stringify(response.signers));
  const host = recordIn(response.client);
  return { signer, replaced, host, arrival: response.arrival };
}

function recordIn(certificatePem: string): HostRecord {
  const record = ownRecordOf(new X509Certificate(certificatePem));
  assert(record !== null, "every certificate from a signer has an identity");
  return record;
}

function clientFilesOf({ uplink, gossip }: RenewalSource): Omit<MemberFiles, "server"> {
  if (uplink === undefined) return filesOf(gossip);
  return { authorities: uplink.ca_file, client: uplink.cert_file, clientKey: uplink.key_file };
}

function signersFileOf({ client }: Pick<MemberFiles, "client">): string {
  return join(dirname(client), "signers.json");
}

async function saveMembers({ client }: MemberFiles, members: readonly string[]): Promise<void> {
  const file = membersFileOf(client);
  if (members.length > 0) await replaceIfChanged(file, JSON.stringify(members.toSorted()));
}

async function requestRenewal<Response>(
  config: RenewalSource,
  schema: z.ZodType<Response>,
  { signal, signers = [], boot, token, localAddress }: RenewalOptions,
): Promise<{ signer: string; response: Response }> {
  const files = clientFilesOf(config);
  const known = [...(await currentSigners(config)), ...(config.renewal?.signers ?? [])];
  const certificatePem = await readFile(files.client, "utf8");
  const client = { certificatePem, keyPem: await readFile(files.clientKey, "utf8") };
  const own = new X509Certificate(certificatePem);
  const trusted = certificatesIn(files.authorities);
  const authority = issuerOf(own, trusted) ?? voucherOf(own, trusted);
  if (authority === undefined) {
    const text = `${files.client} was not issued by a CA in ${files.authorities}`;
    throw new PatinaError("CERTIFICATE_UNREADABLE", `${text}; join the host again`);
  }
  const hasIdentity = config.uplink !== undefined || ownRecordOf(own) !== null;
  const servers = hasIdentity ? undefined : await serversOf(config);
  const move = boot && (await readOwnMove(config.stateFolder, ownRecordOf(own)));
  const body: RenewRequest = { boot, token, servers, move: move ?? undefined };
  const message = { path: "/v1/renew", body, response: schema };
  const route = config.uplink;
  const renewAt = async (address: string, attempt: AbortSignal) => {
    const connection = { address, authority, client, localAddress, route, signal: attempt };
    return { signer: address, response: await callSigner(connection, message) };
  };
  return await trySigners([...signers, ...known], renewAt, { isFinal: isRemoval, route, signal });
}

/** Returns what a signer needs to rebuild the record of a host whose certificates have no identity. */
async function serversOf(config: RenewalSource): Promise<RenewRequest["servers"]> {
  const serverOf = async (gossip: GossipConfig) => ({
    pem: (await readCertificate(filesOf(gossip).server)).toString(),
    gossipPort: splitHostPort(gossip.external_addr ?? gossip.addr).port || 8787,
  });
  const global = (await globalFilesOf(config)) && config.global;
  return {
    cluster: await serverOf(config.gossip),
    global: global ? await serverOf(global.gossip) : null,
  };
}

/** Returns the files that it replaced. It changes nothing unless both certificates are usable. */
async function install(
  files: MemberFiles,
  credentials: Credentials,
  { force = false, ...clock }: RenewalClock & { readonly force?: boolean },
): Promise<string[]> {
  const authorities = certificatesAmong(readPemBlocks(credentials.authorities));
  // The CAs come first, so that the host always trusts the issuer of its own certificates.
  const parts: (keyof Credentials)[] = ["authorities"];
  for (const side of ["server", "client"] as const) {
    const current = await readCertificate(files[side]);
    const next = new X509Certificate(credentials[side]);
    const issuer = issuerOf(next, authorities);
    if (issuer === undefined || !next.publicKey.equals(current.publicKey)) {
      const text = `the signer's certificate does not match the key of ${files[side]}`;
      throw new PatinaError("SIGNER_REFUSED", `${text}; join the host again`);
    }
    const isWanted = force || (await isDue(current, clock, next)) || hasNewIdentity(current, next);
    if (isWanted || !current.verify(issuer.publicKey)) parts.push(side);
  }
  const replaced: string[] = [];
  for (const part of parts) {
    if (await replaceIfChanged(files[part], credentials[part])) replaced.push(files[part]);
  }
  return replaced;
}

function issuerOf(
  leaf: X509Certificate,
  authorities: readonly X509Certificate[],
): X509Certificate | undefined {
  return authorities.find(({ publicKey }) => leaf.verify(publicKey));
}

/** Returns null if the host has no global cluster, or the operator issues its certificates by hand. */
async function globalFilesOf({ global }: RenewalSource): Promise<MemberFiles | null> {
  if (global === undefined) return null;
  const files = filesOf(global.gossip);
  return isFromSigner(await readCertificate(files.client)) ? files : null;
}

function filesOf({ tls }: GossipConfig): MemberFiles {
  assert(tls?.ca_file !== undefined && tls.client !== undefined, "[renewal] requires mutual TLS");
  const { cert_file: client, key_file: clientKey } = tls.client;
  return { authorities: tls.ca_file, server: tls.cert_file, client, clientKey };
}
