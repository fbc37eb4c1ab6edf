/**
 * `patina tls rotate`: replaces the CA of a running cluster, with one command per step.
 *
 *     begin    once          creates the new CA next to the current one
 *     trust    on each host  trusts both CAs
 *     issue    on each host  switches to certificates issued by the new CA
 *     forget   on each host  trusts only the new CA
 *     end      once          makes the new CA the current one
 *
 * Every step is idempotent. `issue` and `forget` first try a TLS handshake with every other member
 * using the new files, and change nothing if a handshake fails. Files are replaced atomically, and
 * a running replica reloads them.
 */
import { X509Certificate } from "node:crypto";
import { existsSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { certificatesAmong, readPemFile, readStrictPem } from "#base/net/pem.ts";
import { usageError } from "../../errors.ts";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { isFromSigner } from "#proxy/control/hosts/enrollment/protocol.ts";
import type { GossipConfig } from "#replica/config.ts";
import {
  actorOf,
  type TransportCertificates,
} from "#replica/driver/certificates/certificate-check.ts";
import { probeHandshake } from "#replica/driver/certificates/certificate-probe.ts";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueServerCertificate,
  type CertificatePems,
} from "#replica/driver/certificates/certificates.ts";
import { print, remark } from "../../terminal/output.ts";
import { gossipTarget, type GlobalOptions } from "../client/targets.ts";
import { adminRequest } from "../admin.ts";
import { readAuthority, save } from "./tls.ts";
import { http3AddonPath } from "#scripts/setup/paths.js";

type RotateOptions = GlobalOptions & {
  /** Directory that contains the current and the new CA. */
  readonly ca: string;
  /** Proceeds even if members are unreachable or would be disconnected. */
  readonly force?: boolean;
};

type Tls = NonNullable<GossipConfig["tls"]> & { readonly ca_file: string };

/** Creates the new CA as `next.pem` and `next.key`. */
export async function begin({ ca }: RotateOptions): Promise<void> {
  await rejectParentDirectory(ca);
  readAuthority({ ca });
  if (existsSync(join(ca, NEXT_CERTIFICATE)))
    return print([`the rotation has already begun; ${TRUST_STEP}`, JOINED_HOSTS_STEP]);
  const nowMs = Date.now();
  // Use a unique name. Two CAs with the same name could be distinguished only by their keys.
  const commonName = `Patina cluster CA ${new Date(nowMs).toISOString()}`;
  save(ca, "next", await createCertificateAuthority({ nowMs, commonName }));
  print([TRUST_STEP, JOINED_HOSTS_STEP]);
}

/** Throws `USAGE` for the directory of a signer that has a CA for each region and a global one. */
async function rejectParentDirectory(ca: string): Promise<void> {
  const directory = new CaDirectory(ca);
  if ((await directory.global()) === null) return;
  const names = ["global", ...(await directory.regions()).map((one) => join("regions", one))];
  const flags = names.map((name) => `  --ca ${join(ca, name)}`).join("\n");
  throw usageError(`${ca} has a CA for each cluster; rotate them separately, with:\n${flags}`);
}

/** Adds the new CA to the CAs that this host trusts. */
export function trust(options: RotateOptions): void {
  const { tls } = hostOf(options);
  const next = readNext(options);
  const trusted = certificatesIn(tls.ca_file);
  if (trusted.some((one) => isSame(one, next)))
    return print(`${tls.ca_file}: already trusts the new CA`);
  replace([[tls.ca_file, `${readFileSync(tls.ca_file, "utf8").trimEnd()}\n${next}`]]);
  print(`${tls.ca_file}: trusts ${trusted.length + 1} CAs. ${RELOAD_NOTE}`);
  print("when all hosts have finished this step, run on each host: patina tls rotate issue");
}

/** Reissues this host's certificates from the new CA, keeping their names and addresses. */
export async function issue(options: RotateOptions): Promise<void> {
  const { tls, gossip } = hostOf(options);
  const next = readNext(options);
  if (!certificatesIn(tls.ca_file).some((one) => isSame(one, next))) {
    throw usageError(
      `${tls.ca_file} does not trust the new CA; first run: patina tls rotate trust`,
    );
  }
  const pairs = [tls, ...(tls.client === undefined ? [] : [tls.client])];
  if (pairs.every(({ cert_file }) => isIssuedBy(cert_file, next))) {
    return print("this host already has certificates issued by the new CA");
  }
  const authority = readAuthority({
    ca: options.ca,
    caCert: join(options.ca, NEXT_CERTIFICATE),
    caKey: join(options.ca, "next.key"),
  });
  const server = await renewed(tls.cert_file, authority, "server");
  const client = tls.client && (await renewed(tls.client.cert_file, authority, "client"));
  const authoritiesPem = certificatesIn(tls.ca_file).join("");
  await probeMembers({ options, gossip }, { authoritiesPem, server, client: client ?? null });
  replace([...pairOf(tls, server), ...(tls.client && client ? pairOf(tls.client, client) : [])]);
  print(
    `${pairs.map(({ cert_file }) => cert_file).join(", ")}: reissued by the new CA. ${RELOAD_NOTE}`,
  );
  print("when all hosts have finished this step, run on each host: patina tls rotate forget");
}

/** Removes the old CA from the CAs that this host trusts. */
export async function forget(options: RotateOptions): Promise<void> {
  const { tls, gossip } = hostOf(options);
  const next = readNext(options);
  const trusted = certificatesIn(tls.ca_file);
  if (trusted.length === 1 && trusted.every((one) => isSame(one, next))) {
    return print(`${tls.ca_file}: already trusts only the new CA`);
  }
  const pairs = [tls, ...(tls.client === undefined ? [] : [tls.client])];
  for (const { cert_file } of pairs) {
    if (isIssuedBy(cert_file, next)) continue;
    throw usageError(
      `${cert_file} was not issued by the new CA; first run: patina tls rotate issue`,
    );
  }
  const read = (file: { cert_file: string; key_file: string }): CertificatePems => ({
    certificatePem: readStrictPem(file.cert_file),
    keyPem: readStrictPem(file.key_file),
  });
  const client = tls.client === undefined ? null : read(tls.client);
  await probeMembers({ options, gossip }, { authoritiesPem: next, server: read(tls), client });
  replace([[tls.ca_file, next]]);
  print(`${tls.ca_file}: trusts only the new CA. ${RELOAD_NOTE}`);
  print("when all hosts have finished this step, run once: patina tls rotate end");
}

/** Makes the new CA the current one, and keeps the old CA as `former.pem` and `former.key`. */
export async function end({ ca }: RotateOptions): Promise<void> {
  await rejectParentDirectory(ca);
  const left = ["key", "pem"].filter((kind) => existsSync(join(ca, `next.${kind}`)));
  if (left.length === 0) return print(`${ca}: no rotation is in progress`);
  // Rename the certificate last. As long as `next.pem` exists, an interrupted run can be resumed.
  for (const kind of left) {
    const [former, present] = [join(ca, `former.${kind}`), join(ca, `ca.${kind}`)];
    if (existsSync(present)) renameSync(present, former);
    renameSync(join(ca, `next.${kind}`), present);
  }
  print(
    `${join(ca, "ca.pem")}: now contains the new CA; the old CA was saved as former.pem and` +
      " former.key",
  );
}

/**
 * Tries a handshake with every other member using `pems`. Throws `USAGE` if any fails, unless
 * `force` is set.
 */
async function probeMembers(
  { options, gossip }: { options: RotateOptions; gossip: GossipConfig },
  pems: Pick<TransportCertificates, "authoritiesPem" | "server" | "client">,
): Promise<void> {
  const status = (await adminRequest("Status", options)) as {
    readonly actor: string;
    readonly members: readonly { readonly address: string; readonly state: string }[];
  };
  const foreignClusterId = gossip.cluster_id === CLUSTER_ID_MAX ? 0 : CLUSTER_ID_MAX;
  const certificates = { ...pems, checksServers: true };
  const lost: string[] = [];
  for (const { address, state } of status.members) {
    if (state === "down") continue;
    const why = await probeHandshake(address, {
      certificates,
      actorId: status.actor,
      foreignClusterId,
      backend: gossip.quic_backend,
      addonPath: http3AddonPath(),
    });
    if (why !== null) lost.push(`${address}: ${why}`);
  }
  if (lost.length === 0) return;
  const text = lost.join("\n");
  if (options.force === true) return remark(lost);
  throw usageError(
    `this step would disconnect these members:\n${text}\ncomplete the previous step on them,` +
      " or use --force",
  );
}

async function renewed(
  file: string,
  authority: CertificatePems,
  side: "server" | "client",
): Promise<CertificatePems> {
  const certificate = new X509Certificate(readFileSync(file));
  const actorId = actorOf(certificate);
  const leaf = { nowMs: Date.now(), ...(actorId === null ? {} : { actorId }) };
  if (side === "client") return await issueClientCertificate(authority, leaf);
  const names = (certificate.subjectAltName ?? "").split(", ");
  const of = (kind: string): string[] =>
    names.filter((name) => name.startsWith(kind)).map((name) => name.slice(kind.length));
  return await issueServerCertificate(authority, {
    ...leaf,
    addresses: of("IP Address:"),
    names: of("DNS:"),
  });
}

function hostOf(options: RotateOptions): { readonly gossip: GossipConfig; readonly tls: Tls } {
  const gossip = gossipTarget(options);
  const { tls } = gossip;
  if (tls !== undefined && isFromSigner(new X509Certificate(readFileSync(tls.cert_file)))) {
    throw usageError(
      "this host gets its certificates and CAs from a signer; run patina tls renew instead",
    );
  }
  if (!gossip.plaintext && tls?.ca_file !== undefined) {
    return { gossip, tls: { ...tls, ca_file: tls.ca_file } };
  }
  throw usageError("gossip.tls.ca_file is not configured, so there is no CA to rotate");
}

function readNext({ ca }: RotateOptions): string {
  const file = join(ca, NEXT_CERTIFICATE);
  if (existsSync(file)) return readStrictPem(file);
  throw usageError(
    `${file} does not exist; create it with patina tls rotate begin, or specify its` +
      " directory with --ca",
  );
}

function certificatesIn(file: string): readonly string[] {
  return certificatesAmong(readPemFile(file)).map(String);
}

function isSame(one: string, other: string): boolean {
  return new X509Certificate(one).fingerprint256 === new X509Certificate(other).fingerprint256;
}

function isIssuedBy(file: string, authorityPem: string): boolean {
  return new X509Certificate(readFileSync(file)).verify(
    new X509Certificate(authorityPem).publicKey,
  );
}

/**
 * Returns the files to write, key first. A replica reloads the pair only once key and certificate
 * match.
 */
function pairOf(
  files: { readonly cert_file: string; readonly key_file: string },
  pems: CertificatePems,
): [file: string, text: string][] {
  return [
    [files.key_file, pems.keyPem],
    [files.cert_file, pems.certificatePem],
  ];
}

/**
 * Atomically replaces each file, preserving its permissions. All files are written before any is
 * renamed, so a full disk cannot leave a key next to a certificate that it does not match.
 */
function replace(files: readonly (readonly [file: string, text: string])[]): void {
  const nextOf = (file: string): string => `${file}.next`;
  try {
    for (const [file, text] of files) {
      writeFileSync(nextOf(file), text, { mode: statSync(file).mode & 0o777, flush: true });
    }
    for (const [file] of files) renameSync(nextOf(file), file);
  } finally {
    for (const [file] of files) rmSync(nextOf(file), { force: true });
  }
}

const TRUST_STEP = "next, run on each host: patina tls rotate trust";
const JOINED_HOSTS_STEP = "(hosts from patina init or patina join need: patina tls renew)";
const NEXT_CERTIFICATE = "next.pem";
const RELOAD_NOTE = "A running replica reloads the change within 5 seconds";
const CLUSTER_ID_MAX = 0xffff;
