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
import { assert, errorText, PatinaError } from "#base/errors.ts";
import type { GossipConfig } from "../../../replica/config.ts";
import type { PatinaConfig } from "../../config/config.ts";
import type { UplinkConfig } from "../../config/uplink-section.ts";
import { OwnRemoval } from "../../removals/own-removal.ts";
import { storeRemovals } from "../../removals/removal-store.ts";
import { certificatesIn } from "../../tls/pem-files.ts";
import {
  isFromSigner,
  renewal,
  restrictedRenewal,
  signerList,
  STATUS_REMOVED,
  type Credentials,
} from "./protocol.ts";
import { parseJson, readIfPresent } from "./record-files.ts";
import { isDue, readCertificate, replaceIfChanged } from "./renewed-files.ts";
import { voucherOf } from "./restricted-certificate.ts";
import { installRestricted } from "./restricted-renewal.ts";
import { callSigner } from "./signer-client.ts";

export type RenewalSource = Pick<PatinaConfig, "gossip" | "global" | "renewal" | "uplink"> & {
  readonly stateFolder: string;
};

interface RenewalOutcome {
  /** The signer that responded. */
  readonly signer: string;
  /** The certificate and CA files that were replaced. */
  readonly replaced: readonly string[];
}

interface RenewalOptions {
  readonly nowMs: number;
  readonly force?: boolean;
  readonly signal?: AbortSignal;
}

/** The files of a host's membership in one cluster. */
type MemberFiles = Record<keyof Credentials | "clientKey", string>;

/**
 * Contacts the signers in turn, and installs new certificates if the current ones are due, come from
 * a CA that is being replaced, or `force` is set. Rejects with `SIGNER_REFUSED` if the host has been
 * removed, and with `SIGNER_UNREACHABLE` and one line per signer if none of them responds.
 */
export async function renewCertificates(
  config: RenewalSource,
  options: RenewalOptions,
): Promise<RenewalOutcome> {
  if (config.uplink !== undefined) return await renewRestricted(config, config.uplink, options);
  const files = filesOf(config.gossip);
  const own = new OwnRemoval(config.stateFolder, files.server);
  const { signer, response } = await requestRenewal(config, files, renewal, options).catch(
    async (error: unknown) => {
      if (isRemoval(error)) await own.setRejected(true);
      throw error;
    },
  );
  await own.setRejected(false);
  const replaced = await install(files, response.cluster, options);
  const globalFiles = await globalFilesOf(config);
  if (globalFiles !== null) {
    if (response.global === null) {
      const text = `the signer at ${signer} issued no certificates for global.gossip.tls`;
      const fix = "check that its signer.ca_dir contains the global CA";
      throw new PatinaError("SIGNER_REFUSED", `${text}; ${fix}`);
    }
    replaced.push(...(await install(globalFiles, response.global, options)));
  }
  await replaceIfChanged(signersFileOf(files), JSON.stringify(response.signers));
  await storeRemovals(config.stateFolder, response.removals);
  return { signer, replaced };
}

/** Returns whether a third of the lifetime of any of the host's gossip certificates has passed. */
export async function isRenewalDue(config: RenewalSource, nowMs: number): Promise<boolean> {
  if (config.uplink) return isDue(await readCertificate(config.uplink.cert_file), nowMs);
  const clusters = [filesOf(config.gossip), await globalFilesOf(config)];
  for (const { server, client } of clusters.filter((files) => files !== null)) {
    for (const file of [server, client]) if (isDue(await readCertificate(file), nowMs)) return true;
  }
  return false;
}

/** Returns whether an error from `renewCertificates` means that the operator has removed the host. */
export function isRemoval(error: unknown): boolean {
  return error instanceof PatinaError && error.details["status"] === STATUS_REMOVED;
}

async function renewRestricted(
  config: RenewalSource,
  uplink: UplinkConfig,
  options: RenewalOptions,
): Promise<RenewalOutcome> {
  const files = {
    authorities: uplink.ca_file,
    client: uplink.cert_file,
    clientKey: uplink.key_file,
  };
  const { signer, response } = await requestRenewal(config, files, restrictedRenewal, options);
  const replaced = await installRestricted(uplink, response, options);
  await replaceIfChanged(signersFileOf(files), JSON.stringify(response.signers));
  return { signer, replaced };
}

function signersFileOf({ client }: Pick<MemberFiles, "client">): string {
  return join(dirname(client), "signers.json");
}

async function requestRenewal<Response>(
  config: RenewalSource,
  files: Omit<MemberFiles, "server">,
  schema: z.ZodType<Response>,
  { signal }: RenewalOptions,
): Promise<{ signer: string; response: Response }> {
  // If the file is damaged, the configured signers are used, and their response replaces it.
  const learned = parseJson((await readIfPresent(signersFileOf(files))) ?? "[]", signerList) ?? [];
  const signers = [...new Set([...learned, ...(config.renewal?.signers ?? [])])];
  const certificatePem = await readFile(files.client, "utf8");
  const client = { certificatePem, keyPem: await readFile(files.clientKey, "utf8") };
  const [own, trusted] = [new X509Certificate(certificatePem), certificatesIn(files.authorities)];
  const authority = issuerOf(own, trusted) ?? voucherOf(own, trusted);
  if (authority === undefined) {
    const text = `${files.client} was not issued by a CA in ${files.authorities}`;
    throw new PatinaError("CERTIFICATE_UNREADABLE", `${text}; join the host again`);
  }
  const failures: string[] = [];
  for (const address of signers) {
    try {
      const message = { path: "/v1/renew", body: {}, response: schema };
      const response = await callSigner({ address, authority, client, signal }, message);
      return { signer: address, response };
    } catch (error) {
      if (isRemoval(error) || signal?.aborted === true) throw error;
      failures.push(errorText(error));
    }
  }
  throw new PatinaError("SIGNER_UNREACHABLE", failures.join("\n"));
}

/** Returns the files that it replaced. It changes nothing unless both certificates are usable. */
async function install(
  files: MemberFiles,
  credentials: Credentials,
  { nowMs, force = false }: { readonly nowMs: number; readonly force?: boolean },
): Promise<string[]> {
  const authorities = certificatesAmong(readPemBlocks(credentials.authorities));
  // The CAs come first, so that the host always trusts the issuer of its own certificates.
  const parts: (keyof Credentials)[] = ["authorities"];
  for (const side of ["server", "client"] as const) {
    const [current, next] = [
      await readCertificate(files[side]),
      new X509Certificate(credentials[side]),
    ];
    const issuer = issuerOf(next, authorities);
    if (issuer === undefined || !next.publicKey.equals(current.publicKey)) {
      const text = `the signer's certificate does not match the key of ${files[side]}`;
      throw new PatinaError("SIGNER_REFUSED", `${text}; join the host again`);
    }
    if (force || isDue(current, nowMs) || !current.verify(issuer.publicKey)) parts.push(side);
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
