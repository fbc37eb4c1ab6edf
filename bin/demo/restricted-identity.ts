/** Writes the files that `patina join` would write for the demo's restricted host. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createRestrictedCredentials } from "../../proxy/control/enrollment/restricted-certificate.ts";
import type { CertificatePems } from "../../replica/driver/certificates/certificates.ts";
import type { Host } from "./host-config.ts";

export async function writeRestrictedIdentity(
  { name, place, folder }: Host,
  authority: CertificatePems,
): Promise<void> {
  const identity = { name, region: place.region, pool: null, ip: "127.0.0.1" };
  const own = await createRestrictedCredentials(authority, identity);
  const files = {
    "ca.pem": authority.certificatePem,
    "client.pem": own.certificatePem,
    "client.key": own.keyPem,
  };
  mkdirSync(folder, { recursive: true });
  for (const [file, text] of Object.entries(files))
    writeFileSync(join(folder, file), text, { mode: 0o600 });
}
