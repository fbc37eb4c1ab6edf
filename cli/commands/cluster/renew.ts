/** `patina tls renew`: renews a joined host's certificates without waiting until they are due. */
import { usageError } from "../../errors.ts";
import { renewCertificates } from "#proxy/control/hosts/enrollment/host/renewal.ts";
import { loadConfig, stateFolderOf } from "../../config/config-file.ts";
import { requireOwner } from "../../enrollment/signing-host.ts";
import { print } from "../../terminal/output.ts";
import { configFileOf, type GlobalOptions } from "../client/targets.ts";

export async function renew(options: GlobalOptions): Promise<void> {
  const file = configFileOf(options);
  const { config } = loadConfig({ file, environment: process.env, mode: "agent" });
  const files = config.uplink ?? config.gossip.tls;
  if (config.renewal === undefined || files === undefined) {
    const reason = "only hosts that were set up by patina init or patina join can renew";
    throw usageError(`${file} has no [renewal] section; ${reason}`);
  }
  requireOwner(files.cert_file);
  const source = { ...config, stateFolder: stateFolderOf(config) };
  const { signer, replaced } = await renewCertificates(source, { nowMs: Date.now(), force: true });
  print([`Renewed by the signer at ${signer}:`, ...replaced.map((path) => `  ${path}`)]);
}
