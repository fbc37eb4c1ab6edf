/** `patina join`: gets this host's certificates and config from a signing host, or updates its address. */
import { accessSync, constants, existsSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import { dirname, join as joinPath } from "node:path";
import { z } from "zod";
import { errorText, PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { sourceIpFor } from "#base/net/stable-address.ts";
import { readStateFile } from "#base/state-file.ts";
import { usageError } from "../../errors.ts";
import { ignoredProxyWarning, proxyOf } from "#proxy/sockets/outbound-socket.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { SIGNERS_MAX } from "#proxy/config/enrollment-sections.ts";
import { readOwnMove } from "#proxy/control/hosts/copies/own-move.ts";
import { ipOfHost } from "#proxy/control/hosts/enrollment/signer/certified-record.ts";
import {
  decodeToken,
  termsOf,
  type JoinToken,
} from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import { ownRecordOf } from "#proxy/control/hosts/enrollment/host-identity.ts";
import * as protocol from "#proxy/control/hosts/enrollment/protocol.ts";
import { removed } from "#proxy/control/hosts/enrollment/signer/readmission.ts";
import { writePrivately } from "#proxy/control/hosts/enrollment/record-files.ts";
import { currentSigners, renewCertificates } from "#proxy/control/hosts/enrollment/host/renewal.ts";
import {
  callSigner,
  fetchAuthority,
  isUnconfirmed,
  statusesOf,
  trySigners,
} from "#proxy/control/hosts/enrollment/signer-client.ts";
import { OwnRemoval } from "#proxy/removals/own-removal.ts";
import { RemovalStore, storeRemovals } from "#proxy/removals/removal-store.ts";
import { isTakeover } from "#proxy/removals/removal.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { loadConfig, stateFolderOf } from "../../config/config-file.ts";
import { defaultNodeName } from "../../config/node-name.ts";
import { announceArrival } from "../../enrollment/announce-arrival.ts";
import * as boot from "../../enrollment/boot.ts";
import { isTranslated } from "../../enrollment/host-address.ts";
import { addressesOf, TLS_DIRECTORY } from "../../enrollment/host-config.ts";
import * as files from "../../enrollment/host-files.ts";
import { replaceProcess } from "./replace-process.ts";
import { requireOwner } from "../../enrollment/signing-host.ts";
import { print, remark } from "../../terminal/output.ts";

interface JoinOptions extends files.HostOptions {
  readonly signer?: string[];
  readonly wait?: string;
}

interface Attempt {
  readonly token: JoinToken;
  readonly paths: files.HostPaths;
  /** The signers' addresses from the flags and the token. */
  readonly signers: readonly string[];
  /** The addresses from `--signer`. */
  readonly namedSigners: readonly string[];
  readonly chosenIp: string | undefined;
  /** The `uplink.proxy` of a host that has joined before. */
  readonly proxy?: string | undefined;
  readonly waiting: Parameters<typeof boot.retry>[1];
  readonly options: JoinOptions;
}

/** It can be run again with the same token, after a failure and at every boot. */
export async function join(text: string, options: JoinOptions): Promise<void> {
  const token = readToken(text);
  if (token.isOutboundOnly && options.addr !== undefined)
    throw usageError("an outbound-only host has no address; omit --addr");
  const { port } = splitHostPort(token.signer);
  const named = boot.addressFlags("--signer", options.signer ?? [], port);
  const attempt: Attempt = {
    token,
    paths: files.hostPathsOf(options),
    signers: [...new Set([...named, ...(termsOf(token)?.signers ?? []), token.signer])],
    namedSigners: named,
    chosenIp: options.addr === undefined ? undefined : files.ipFlag("--addr", options.addr),
    waiting: waitingFor(token, options),
    options,
  };
  const { configFile } = attempt.paths;
  if (!existsSync(configFile)) return await joinFirst(await withLocalIp(attempt));
  const { config } = loadConfig({ file: configFile, mode: "agent" });
  if (config.renewal === undefined) files.rejectExisting([configFile]);
  if ((token.isOutboundOnly ?? false) !== (config.uplink?.outbound_only ?? false)) {
    const text = `the token is ${token.isOutboundOnly ? "" : "not "}for an outbound-only host, unlike ${configFile}`;
    const fix = `create a token ${token.isOutboundOnly ? "without" : "with"} --outbound-only`;
    const conversion = `stop this host, run patina hosts remove ${config.replica.node} on a signer, move that file and ${attempt.paths.dataDirectory} away, and run the command again`;
    throw usageError(`${text}; ${fix}, or to convert the host, ${conversion}`);
  }
  const isConfigured = attempt.chosenIp === boot.ipsOf(config).local;
  await rejoin(isConfigured ? attempt : await withLocalIp(attempt), config);
}

/** Ignores the public address of a NAT, which the host cannot bind and the signer sees anyway. */
async function withLocalIp(attempt: Attempt): Promise<Attempt> {
  const { chosenIp } = attempt;
  if (chosenIp === undefined || !(await isTranslated(chosenIp))) return attempt;
  remark(
    `No interface has the address ${chosenIp}, so this host uses the one that the signer sees.`,
  );
  return { ...attempt, chosenIp: undefined };
}

async function joinFirst(attempt: Attempt): Promise<void> {
  const { paths, options } = attempt;
  const name = files.nameFlag("--name", options.name ?? defaultNodeName());
  if (!existsSync(pendingFileOf(paths)))
    files.rejectExisting([joinPath(paths.dataDirectory, TLS_DIRECTORY.cluster)]);
  mkdirSync(dirname(paths.configFile), { recursive: true });
  accessSync(dirname(paths.configFile), constants.W_OK);
  const { keys, grant, ips, proxy } = await requestJoin(attempt, name, (ip) =>
    addressesOf(ip, options.set),
  );
  // The operator's addresses may be DNS names that outlast the signers themselves.
  const named = attempt.signers.filter((address) => address !== attempt.token.signer);
  const signers = [...new Set([...named, ...grant.signers])].slice(0, SIGNERS_MAX);
  const addresses = addressesOf(ips.local, options.set);
  const notes = await files.writeHostFiles(paths, keys, {
    grant: { ...grant, signers },
    addresses,
    set: options.set,
    isChart: options.isChart,
    proxy,
  });
  if ("client" in grant)
    await boot.saveLocalIp(joinPath(paths.dataDirectory, TLS_DIRECTORY.cluster), ips);
  rmSync(pendingFileOf(paths));
  await announceArrival(paths.configFile, grant);
  const { role, region, pool } = grant.host;
  if (options.name !== undefined && options.name !== grant.host.name)
    remark("--name was ignored, because the join token determines the name of this host");
  const kind = role === "restricted" ? "restricted host" : role;
  const inPool = pool === undefined ? "" : ` and the pool ${pool}`;
  print([
    `Joined as the ${kind} ${grant.host.name} ${placeOf(ips.certified)}, in the region ${region}${inPool}.`,
    `  config  ${files.displayPath(paths.configFile)}`,
    ...notes,
    "",
    "Start this host:",
    `  ${files.startCommandOf(role, options)}`,
  ]);
}

/** Certifies the current address of a host that has joined. Only an expired or removed one needs a valid token. */
async function rejoin(attempt: Attempt, config: PatinaConfig): Promise<void> {
  const { paths, signers, chosenIp, waiting } = attempt;
  boot.rejectLostKeys(paths, config);
  const stateFolder = stateFolderOf(config);
  const { cert_file = "" } = config.uplink ?? config.gossip.tls ?? {};
  requireOwner(cert_file);
  const standing = standingOf(cert_file, stateFolder, attempt.token);
  // An earlier attempt to join again may have installed only some of the new files.
  if (existsSync(pendingFileOf(paths))) return await joinAgain(attempt, config);
  const before = boot.ipsOf(config);
  const keptIp = boot.isOwnAddress(before.local) ? before.local : undefined;
  const localAddress = chosenIp ?? keptIp;
  // A restricted host does not listen, and its certified address may be that of a NAT.
  const isFixed = ["0.0.0.0", "::"].includes(before.local) || config.uplink !== undefined;
  const isMoved = localAddress !== before.local && !(isFixed && chosenIp === undefined);
  // Members also find the cluster by gossip, whereas a restricted host depends on a new signer.
  const known = [
    ...(config.renewal?.signers ?? []),
    ...(await currentSigners({ ...config, stateFolder })),
  ];
  const added = attempt.namedSigners.filter((one) => config.uplink && !known.includes(one));
  const needsSigner = isMoved || (await boot.hasLostAddress(config));
  const named = termsOf(attempt.token)?.name;
  // A token without terms may have overridden --name, so only a new address then indicates a copy.
  if (needsSigner || named === null)
    boot.rejectCopy(paths, config, named ?? (config.uplink ? undefined : attempt.options.name));
  const source = { ...config, stateFolder };
  const move = await readOwnMove(stateFolder, standing.record);
  const token = tokenForSigners(attempt, config, known);
  const request = { boot: { isMoved }, token, localAddress, signers };
  const renew = () => renewCertificates(source, { ...request, nowMs: Date.now() });
  // A host that has kept its address must be able to start while all signers are down.
  const canStart = (error: unknown): boolean =>
    !needsSigner && move === null && added.length === 0 && canStartDespite(error, standing);
  const isTemporary = (error: unknown): boolean => !canStart(error) && waiting.isTemporary(error);
  try {
    const { signer, host, arrival } = await boot.retry(renew, { ...waiting, isTemporary });
    const certified = ipOfHost(host);
    const local = isMoved
      ? (localAddress ?? (await sourceIpFor(splitHostPort(signer))))
      : before.local;
    await boot.readdressConfig(paths.configFile, before, { local, certified });
    boot.addSigners(paths.configFile, config, added);
    if (config.uplink !== undefined && !config.uplink.outbound_only) {
      const ips = { local: localAddress ?? (await sourceIpFor(splitHostPort(signer))), certified };
      await boot.saveLocalIp(dirname(cert_file), ips);
    }
    await announceArrival(paths.configFile, { arrival });
    const change = certified === before.certified ? "" : `, which replaces ${before.certified}`;
    const outcome = standing.isExpired ? "has new certificates" : "has already joined";
    print(`This host ${outcome} as ${config.replica.node}, ${placeOf(certified)}${change}.`);
    if (move !== null)
      await replaceProcess(config, { ...attempt.options, config: paths.configFile });
  } catch (error) {
    if (statusesOf(error).includes(protocol.STATUS_REPLACED))
      return await joinAgain(attempt, config);
    if (needsSigner && isUnreachable(error))
      remark(
        `This host's address has changed, so it cannot start until a signer has certified it.`,
      );
    if (!canStart(error)) throw error;
    remark(`No signer has confirmed this host's address: ${errorText(error)}`);
    remark("If the signer has a new address, run this command again with --signer ADDRESS.");
    print(`This host has already joined as ${config.replica.node}.`);
  }
}

interface Standing {
  /** The record in the host's certificate. */
  readonly record: protocol.HostRecord | null | undefined;
  readonly isExpired: boolean;
  /** Whether the host is known to have been removed or replaced. */
  readonly isRejected: boolean;
}

/** Throws `SIGNER_REFUSED` for a removed host with a reusable token, which would wait for a signer in vain. */
function standingOf(certificateFile: string, stateFolder: string, token: JoinToken): Standing {
  const [certificate] = certificatesIn(certificateFile);
  const own = new OwnRemoval(stateFolder, certificateFile);
  const isRemoved = own.isAmong(
    new RemovalStore(stateFolder).all.filter((one) => !isTakeover(one)),
  );
  const record = certificate && ownRecordOf(certificate);
  if (isRemoved && record && termsOf(token) !== null)
    throw new PatinaError("SIGNER_REFUSED", removed(record).message);
  const isExpired = certificate !== undefined && certificate.validToDate.getTime() < Date.now();
  return { record, isExpired, isRejected: isRemoved || own.isRejected };
}

/** Returns whether a host that has kept its address may start after a failed renewal. */
function canStartDespite(error: unknown, { isExpired, isRejected }: Standing): boolean {
  if (isRejected || !isUnreachable(error)) return false;
  // Its peers reject an expired host, so a signer's rejection means that the operator must act.
  if (isExpired && statusesOf(error).some((status) => status < 500)) return false;
  // A signer that postpones the request has seen a restricted host or a NAT at a new address.
  return !isPending(error) || isUnconfirmed(error);
}

/** Returns the token's secret part, unless it belongs to another cluster, whose signers must not get it. */
function tokenForSigners(
  { token, paths }: Attempt,
  { uplink, gossip }: PatinaConfig,
  knownSigners: readonly string[],
): protocol.RenewRequest["token"] {
  const trusted = certificatesIn((uplink ?? gossip.tls)?.ca_file ?? "");
  const presented = { id: token.id, secret: token.secret, terms: token.terms };
  if (trusted.some(({ publicKey }) => pinOf(publicKey) === token.pin)) return presented;
  remark([
    `The token is for another cluster or CA, so ${paths.configFile} is kept.`,
    `If this host has missed a rotation of the CA, move that file and ${joinPath(paths.dataDirectory, TLS_DIRECTORY.cluster)} away, and run the command again.`,
  ]);
  // During a rotation, a signer still accepts the former CA.
  return knownSigners.includes(token.signer) ? presented : undefined;
}

/** Joins with new keys, because the present ones have been removed or replaced, or are too old. */
async function joinAgain(attempt: Attempt, config: PatinaConfig): Promise<void> {
  const { paths, token } = attempt;
  const { node } = config.replica;
  if (config.uplink !== undefined && termsOf(token)?.name === null) {
    const fix = `delete ${paths.configFile} and ${paths.dataDirectory} to join as a new host`;
    const text = `the keys of ${node} are no longer accepted, and the token is not for that name`;
    throw new PatinaError("SIGNER_REFUSED", `${text}; ${fix}`);
  }
  const before = boot.ipsOf(config);
  const again = { ...attempt, proxy: config.uplink?.proxy };
  const { keys, grant, ips } = await requestJoin(again, node, (ip) => ({
    ...addressesOf(ip),
    ...(config.uplink === undefined && { "gossip.addr": config.gossip.addr }),
    ...(config.global && { "global.gossip.addr": config.global.gossip.addr }),
  }));
  if (grant.host.name !== node || "cluster" in grant === (config.uplink !== undefined)) {
    const fix = `delete ${paths.configFile} and ${TLS_DIRECTORY.cluster} in ${paths.dataDirectory}`;
    throw usageError(`the token is not for ${node}; ${fix}, and run the command again`);
  }
  await files.writeCredentials(paths.dataDirectory, keys, grant);
  if ("removals" in grant) await storeRemovals(stateFolderOf(config), grant.removals);
  await boot.readdressConfig(paths.configFile, before, ips);
  if (config.uplink !== undefined) await boot.saveLocalIp(dirname(config.uplink.cert_file), ips);
  rmSync(pendingFileOf(paths));
  await announceArrival(paths.configFile, grant);
  print(`Joined again as ${node} ${placeOf(ips.certified)}, with new keys.`);
  // A running process would keep the identity of its former keys.
  await replaceProcess(config, { ...attempt.options, config: paths.configFile });
}

async function requestJoin(
  { token, paths, signers, chosenIp, waiting, proxy }: Attempt,
  name: string,
  addressesAt: (ip: string) => ReturnType<typeof addressesOf>,
) {
  const pending = await readStateFile(pendingFileOf(paths), pendingJoin, { onDamage: "ignore" });
  const keys = pending?.tokenId === token.id ? pending.keys : await files.generateHostKeys();
  const route = token.isOutboundOnly ? { outbound_only: true, proxy } : undefined;
  if (token.isOutboundOnly) remark(ignoredProxyWarning() ?? []);
  const joinAt = async (address: string, signal: AbortSignal) => {
    const connection = { address, localAddress: chosenIp, route, signal };
    const { authority, localAddress } = await fetchAuthority(connection, token.pin);
    // The keys are stored before they are used, because only the same keys can use the token again.
    await writePrivately(pendingFileOf(paths), JSON.stringify({ tokenId: token.id, keys }));
    const body: protocol.JoinRequest = {
      token: { id: token.id, secret: token.secret, terms: token.terms },
      name,
      ...files.keyRequestsOf(keys, addressesAt(localAddress)),
    };
    const message = { path: "/v1/join", body, response: protocol.joinResponse };
    const grant = await callSigner({ ...connection, authority }, message);
    const certified = ipOfHost(grant.host);
    // Behind NAT, the host cannot listen on the address that the signer has certified.
    const local = boot.isOwnAddress(certified) ? certified : localAddress;
    const used = route && proxyOf(splitHostPort(address), proxy)?.href;
    return { keys, grant, ips: { local, certified }, proxy: used };
  };
  return await boot.retry(() => trySigners(signers, joinAt, { isFinal, route }), waiting);
}

function placeOf(ip: string): string {
  return isOutboundOnly({ ip }) ? "in outbound-only mode" : `at ${ip}`;
}

/** Another signer may accept a request that one has postponed, does not know or cannot handle. */
function isFinal(error: unknown): boolean {
  if (!(error instanceof PatinaError) || !error.code.startsWith("SIGNER_")) return true;
  return statusesOf(error).some((status) => [400, 409, protocol.STATUS_REMOVED].includes(status));
}

/**
 * A host with an ephemeral token has no operator, so it waits for every temporary problem. Any other waits
 * only while the connection is refused, because hosts are often started at the same time.
 */
function waitingFor(token: JoinToken, { wait }: JoinOptions): Attempt["waiting"] {
  if (wait === undefined && termsOf(token)?.expireAfterMs === undefined)
    return { waitMs: REFUSED_WAIT_MS, isTemporary: (error) => isRefused(error, token) };
  const waitMs = wait === undefined ? boot.BOOT_WAIT_MS : boot.durationFlag("--wait", wait, 0);
  const isTemporary = (error: unknown): boolean =>
    isPending(error) || (isUnreachable(error) && statusesOf(error).every((one) => one >= 500));
  return { waitMs, isTemporary };
}

function isRefused(error: unknown, token: JoinToken): boolean {
  const { errors = [] } = isUnreachable(error) ? (error as PatinaError).details : {};
  const codes = (errors as Error[]).map(({ cause }) => (cause as NodeJS.ErrnoException)?.code);
  // A signer resets the connections that exceed its limit for one address, which such hosts share.
  const isLimited = token.isOutboundOnly === true && codes.includes("ECONNRESET");
  return (codes.includes("ECONNREFUSED") || isLimited) && statusesOf(error).length === 0;
}

function isPending(error: unknown): boolean {
  return statusesOf(error).includes(protocol.STATUS_RETRY);
}

/** Returns whether every signer has been tried without success. */
function isUnreachable(error: unknown): boolean {
  return error instanceof PatinaError && "errors" in error.details;
}

function pendingFileOf({ dataDirectory }: files.HostPaths): string {
  return joinPath(dataDirectory, "join-pending.json");
}

function readToken(text: string): JoinToken {
  const token = decodeToken((text === "-" ? readFileSync(0, "utf8") : text).trim());
  if (token !== null) return token;
  // The text is not repeated, because most of it may be a valid secret.
  throw usageError(
    "the join token is incomplete or mistyped; copy the whole word that starts with patina1_",
  );
}

const REFUSED_WAIT_MS = 30_000;
const keyPair = z.object({ keyPem: z.string(), requestPem: z.string() });
const pendingJoin = z.object({
  tokenId: z.string(),
  keys: z.object({ cluster: keyPair, global: keyPair }),
});
