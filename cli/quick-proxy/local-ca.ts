/** The local CA of `patina proxy --https`. It is kept between runs, so that users trust it only once. */
import { X509Certificate } from "node:crypto";
import * as fs from "node:fs";
import { isIP } from "node:net";
import { dirname, join } from "node:path";
import { errorText, PatinaError } from "#base/errors.ts";
import { usageError } from "../errors.ts";
import {
  createCertificateAuthority,
  issueServerCertificate,
  type CertificatePems,
} from "#replica/driver/certificates/certificates.ts";
import { readAuthority } from "../commands/cluster/tls.ts";
import { homeDirectory } from "#scripts/setup/paths.js";

/** Returns the directory with the local CA's `ca.pem` and `ca.key`. */
export function localCaDirectory(): string {
  const base = process.env["XDG_DATA_HOME"] || join(homeDirectory(), ".local/share");
  return join(base, "patina/local-ca");
}

/** Issues a certificate for hostnames and IP addresses. Creates the CA if it does not exist. */
export async function issueLocalCertificate(
  directory: string,
  hosts: readonly string[],
  nowMs: number,
): Promise<CertificatePems> {
  if (!fs.existsSync(directory)) await createLocalCa(directory, nowMs);
  const authority = readAuthority({ ca: directory });
  if (new X509Certificate(authority.certificatePem).validToDate.getTime() <= nowMs) {
    const text = `the local CA has expired; delete ${directory} to create a new one`;
    throw new PatinaError("CERTIFICATE_UNREADABLE", text);
  }
  const addresses = hosts.filter((host) => isIP(host) !== 0);
  const names = hosts.filter((host) => isIP(host) === 0);
  return await issueServerCertificate(authority, { nowMs, addresses, names });
}

/** Returns instructions for trusting the local CA. Patina never changes a trust store itself. */
export function trustInstructions(directory: string): string[] {
  const path = join(directory, "ca.pem");
  const file = /^[\w./-]+$/.test(path) ? path : `'${path.replaceAll("'", "'\\''")}'`;
  return [
    "The certificate comes from a local CA. To trust it:",
    `  curl      curl --cacert ${file} URL`,
    `  Node      export NODE_EXTRA_CA_CERTS=${file}`,
    `  Debian    sudo cp ${file} /usr/local/share/ca-certificates/patina.crt && sudo update-ca-certificates`,
    `  Fedora    sudo trust anchor ${file}`,
    "  Browsers  import the same file as a certificate authority in the settings",
  ];
}

/** The directory appears with both files at once, so concurrent first runs agree on one CA. */
async function createLocalCa(directory: string, nowMs: number): Promise<void> {
  const pems = await createCertificateAuthority({ nowMs, commonName: "Patina local CA" });
  const draft = createDraft(directory);
  try {
    fs.writeFileSync(join(draft, "ca.key"), pems.keyPem, { mode: 0o600, flush: true });
    fs.writeFileSync(join(draft, "ca.pem"), pems.certificatePem, { flush: true });
    fs.renameSync(draft, directory);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOTEMPTY") throw error;
  } finally {
    fs.rmSync(draft, { recursive: true, force: true });
  }
}

function createDraft(directory: string): string {
  try {
    fs.mkdirSync(dirname(directory), { recursive: true });
    return fs.mkdtempSync(`${directory}-`);
  } catch (error) {
    const fix = "set XDG_DATA_HOME to a writable directory";
    throw usageError(`cannot create the local CA: ${errorText(error)}; ${fix}`);
  }
}
