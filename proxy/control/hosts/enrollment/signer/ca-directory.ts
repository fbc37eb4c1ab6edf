/**
 * The CAs and edge secrets in `signer.ca_dir`.
 *
 *     ca.pem, ca.key           the CA of a single cluster
 *     global/                  with a cluster per region: the CA of the global cluster
 *     regions/REGION/          with a cluster per region: the CA of each region
 *     edge-secrets/            files that every joining edge receives, and no worker host
 *     defaults.json            the config keys that new hosts inherit, in a cluster created by 0.6 or later
 *     secure.json              the ACME keys of new edges. Without it, new hosts get neither ACME nor a relay
 *
 * Each CA has the layout that `patina tls rotate` uses: `ca` signs, and `next` and `former` are
 * trusted too while they exist. Files are read on every use, so changes need no restart.
 */
import { X509Certificate } from "node:crypto";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { PatinaError } from "#base/errors.ts";
import { readStateFile } from "#base/state-file.ts";
import {
  createCertificateAuthority,
  type CertificatePems,
} from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { inheritedKeys, secretName, secureDefaults, type SecureDefaults } from "../protocol.ts";
import { listIfPresent, readIfPresent, readRecord, writePrivately } from "../record-files.ts";
import {
  generateEdgeKey,
  privatePem,
  publicPem,
  readEdgeKeys,
} from "#proxy/certificates/edge-keys.ts";

export interface Authority extends CertificatePems {
  readonly certificate: X509Certificate;
  readonly pin: string;
}

/** The CAs of one cluster. */
export interface ClusterAuthorities {
  /** The CA that issues certificates. */
  readonly current: Authority;
  /** All CAs that members trust, starting with `current`. */
  readonly trusted: readonly Authority[];
}

export class CaDirectory {
  readonly path: string;

  constructor(path: string) {
    this.path = path;
  }

  /** Creates the CA of a single cluster, or the CA of the global cluster. */
  async initialize({ isPerRegion }: { readonly isPerRegion: boolean }): Promise<void> {
    if (isPerRegion) await createAuthority(join(this.path, "global"), "Patina global CA");
    else await createAuthority(this.path, "Patina cluster CA");
  }

  /** Creates the CA of a new region. Only for a platform with a cluster per region. */
  async addRegion(region: string): Promise<void> {
    // A common name has at most 64 characters.
    await createAuthority(join(this.path, "regions", region), `Patina CA ${region}`.slice(0, 64));
  }

  /** Returns the CAs of the global cluster, or null if all hosts form one cluster. */
  async global(): Promise<ClusterAuthorities | null> {
    return await readAuthorities(join(this.path, "global"));
  }

  /** Returns the CAs of the cluster that a region's hosts belong to, or null if there are none. */
  async ofRegion(region: string): Promise<ClusterAuthorities | null> {
    const isPerRegion = (await this.global()) !== null;
    return await readAuthorities(isPerRegion ? join(this.path, "regions", region) : this.path);
  }

  /** Returns the CAs with which signers authenticate each other. Rejects with `SIGNER_STATE`. */
  async root(): Promise<ClusterAuthorities> {
    const authorities = (await this.global()) ?? (await readAuthorities(this.path));
    if (authorities !== null) return authorities;
    throw new PatinaError(
      "SIGNER_STATE",
      `signer.ca_dir: ${this.path} contains no CA; copy the directory from another signing host`,
    );
  }

  /** Returns every trusted CA of every cluster. */
  async all(): Promise<Authority[]> {
    const all = [...(await this.root()).trusted];
    for (const region of await this.regions()) {
      all.push(...((await readAuthorities(join(this.path, "regions", region)))?.trusted ?? []));
    }
    return all;
  }

  /** Returns the regions that have a separate cluster. */
  async regions(): Promise<string[]> {
    return await listIfPresent(join(this.path, "regions"));
  }

  async saveInheritedKeys(keys: object): Promise<void> {
    await writePrivately(join(this.path, DEFAULTS_FILE), `${JSON.stringify(keys, null, 2)}\n`);
  }

  /** Returns the config values with which `patina init` has created the cluster. Rejects with `SIGNER_STATE`. */
  async inheritedKeys(): Promise<Record<string, unknown>> {
    return (await readRecord(join(this.path, DEFAULTS_FILE), inheritedKeys)) ?? {};
  }

  async saveSecureDefaults(defaults: SecureDefaults): Promise<void> {
    await writePrivately(join(this.path, SECURE_FILE), `${JSON.stringify(defaults, null, 2)}\n`);
  }

  /** Returns null for a plain cluster of 0.8, and for a cluster from Helm. Rejects with `SIGNER_STATE`. */
  async secureDefaults(): Promise<SecureDefaults | null> {
    const file = join(this.path, SECURE_FILE);
    const onDamage = (): never => {
      throw new PatinaError("SIGNER_STATE", `${file} is not a JSON object with the field "acme"`);
    };
    return await readStateFile(file, secureDefaults, { onDamage });
  }

  /** Creates the edge key among the edge secrets. */
  async createEdgeKey(): Promise<void> {
    const pem = privatePem([generateEdgeKey()]);
    await writePrivately(join(this.path, EDGE_SECRETS, EDGE_KEY), pem);
  }

  /** Returns the public half of the edge key as PEM, or null if the edge secrets do not include it. */
  async edgePublicKey(): Promise<string | null> {
    const file = join(this.path, EDGE_SECRETS, EDGE_KEY);
    return (await readIfPresent(file)) === null ? null : publicPem(readEdgeKeys(file));
  }

  /** Returns the base64 contents of the edge secrets by file name. */
  async edgeSecrets(): Promise<Record<string, string>> {
    const directory = join(this.path, EDGE_SECRETS);
    const secrets: Record<string, string> = {};
    let bytes = 0;
    for (const name of await listIfPresent(directory)) {
      if (!secretName.safeParse(name).success) continue;
      const content = await readFile(join(directory, name));
      bytes += content.length;
      if (bytes > EDGE_SECRETS_BYTES_MAX) {
        const text = `the files in ${directory} exceed the limit of ${EDGE_SECRETS_BYTES_MAX} bytes`;
        throw new PatinaError("SIGNER_STATE", text);
      }
      secrets[name] = content.toString("base64");
    }
    return secrets;
  }
}

/** Returns the certificates of a cluster's trusted CAs. */
export function certificatesOf({ trusted }: ClusterAuthorities): X509Certificate[] {
  return trusted.map(({ certificate }) => certificate);
}

async function createAuthority(directory: string, commonName: string): Promise<void> {
  const pems = await createCertificateAuthority({ nowMs: Date.now(), commonName });
  await writePrivately(join(directory, "ca.key"), pems.keyPem);
  await writePrivately(join(directory, "ca.pem"), pems.certificatePem);
}

async function readAuthorities(directory: string): Promise<ClusterAuthorities | null> {
  const current = await readAuthority(directory, "ca");
  if (current === null) return null;
  const others = [await readAuthority(directory, "next"), await readAuthority(directory, "former")];
  return { current, trusted: [current, ...others.filter((other) => other !== null)] };
}

async function readAuthority(directory: string, stem: string): Promise<Authority | null> {
  const file = join(directory, `${stem}.pem`);
  const certificatePem = await readIfPresent(file);
  if (certificatePem === null) return null;
  const keyPem = await readFile(join(directory, `${stem}.key`), "utf8");
  try {
    const certificate = new X509Certificate(certificatePem);
    return { certificatePem, keyPem, certificate, pin: pinOf(certificate.publicKey) };
  } catch (cause) {
    throw new PatinaError("SIGNER_STATE", `${file} is not a certificate in PEM format`, { cause });
  }
}

/** Name of the directory with the edge secrets. */
export const EDGE_SECRETS = "edge-secrets";
/** File name of the edge secret that is the edge key for stored certificates. */
export const EDGE_KEY = "edge.key";
const DEFAULTS_FILE = "defaults.json";
const SECURE_FILE = "secure.json";
const EDGE_SECRETS_BYTES_MAX = 256 * 1024;
