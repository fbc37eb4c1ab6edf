/**
 * `patina tls`: generates a cluster's CA and certificates. Private keys are readable only by their
 * owner.
 */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { errorText, PatinaError } from "#base/errors.ts";
import { readStrictPem } from "#base/net/pem.ts";
import { usageError } from "../../errors.ts";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueServerCertificate,
  type CertificatePems,
  type LeafOptions,
} from "#replica/driver/certificates/certificates.ts";
import type { ActorId } from "#replica/types.ts";
import { print } from "../../terminal/output.ts";

/** Writes `ca.pem` and `ca.key`. Never overwrites an existing CA. */
export async function generateAuthority(options: { out: string }): Promise<void> {
  save(options.out, "ca", await createCertificateAuthority({ nowMs: Date.now() }));
}

/** Writes `server.pem` and `server.key` for the given IP addresses. */
export async function generateServer(addresses: string[], options: LeafFlags): Promise<void> {
  const authority = readAuthority(options);
  const leaf = await issueServerCertificate(authority, { ...leafOf(options), addresses });
  save(options.out, "server", leaf);
}

/** Writes `client.pem` and `client.key`. */
export async function generateClient(options: LeafFlags): Promise<void> {
  const authority = readAuthority(options);
  save(options.out, "client", await issueClientCertificate(authority, leafOf(options)));
}

interface LeafFlags extends AuthorityOptions {
  readonly out: string;
  /** Actor ID to which the certificate is bound. */
  readonly actor?: ActorId;
}

function leafOf({ actor }: LeafFlags): LeafOptions {
  return { nowMs: Date.now(), ...(actor === undefined ? {} : { actorId: actor }) };
}

/**
 * Location of the CA: a directory with `ca.pem` and `ca.key`, or explicit paths to the two files.
 */
interface AuthorityOptions {
  readonly ca: string;
  readonly caCert?: string;
  readonly caKey?: string;
}

/** Reads the CA's certificate and key. Throws `CERTIFICATE_UNREADABLE` if either cannot be read. */
export function readAuthority({ ca, caCert, caKey }: AuthorityOptions): CertificatePems {
  try {
    return {
      certificatePem: readStrictPem(caCert ?? join(ca, "ca.pem")),
      keyPem: readStrictPem(caKey ?? join(ca, "ca.key")),
    };
  } catch (error) {
    throw new PatinaError(
      "CERTIFICATE_UNREADABLE",
      `${errorText(error)}; create a CA with patina tls ca generate, or specify its` +
        " directory with --ca",
      { cause: error },
    );
  }
}

/** Writes a certificate and its key. Throws `USAGE` if either file already exists. */
export function save(folder: string, stem: string, pems: CertificatePems): void {
  const [certificate, key] = [join(folder, `${stem}.pem`), join(folder, `${stem}.key`)];
  for (const file of [certificate, key]) {
    if (existsSync(file)) {
      throw usageError(`${file} already exists; remove it, or choose another directory with --out`);
    }
  }
  mkdirSync(folder, { recursive: true });
  writeFileSync(key, pems.keyPem, { mode: 0o600 });
  writeFileSync(certificate, pems.certificatePem);
  print([certificate, key]);
}
