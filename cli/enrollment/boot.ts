/** The parts of `patina join` and `patina init` that let an autoscaler run them at every boot. */
import { existsSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { isIP } from "node:net";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { isInterfaceAddress } from "#base/net/own-address.ts";
import { printDuration, readDuration } from "#base/text/duration.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { usageError } from "../errors.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { SIGNERS_MAX } from "#proxy/config/enrollment-sections.ts";
import { recordMove } from "#proxy/control/hosts/addresses/former-addresses.ts";
import { ownRecordOf } from "#proxy/control/hosts/enrollment/host-identity.ts";
import { readIfPresent, writePrivately } from "#proxy/control/hosts/enrollment/record-files.ts";
import { claimedIdentityOf } from "#proxy/tls/restricted-claim.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import { hostPort } from "#replica/config-fields.ts";
import { loadConfig, stateFolderOf } from "../config/config-file.ts";
import { remark } from "../terminal/output.ts";
import type { HostPaths } from "./host-files.ts";

/** The IP address that a host listens on, and the one that other hosts use. They differ behind NAT. */
export interface HostIps {
  readonly local: string;
  readonly certified: string;
}

/** Calls `attempt` until it succeeds, fails with an error that is not temporary, or `waitMs` has passed. */
export async function retry<T>(
  attempt: () => Promise<T>,
  {
    waitMs,
    isTemporary,
  }: { readonly waitMs: number; readonly isTemporary: (error: unknown) => boolean },
): Promise<T> {
  const untilMs = performance.now() + waitMs;
  let shown = "";
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (!isTemporary(error) || performance.now() >= untilMs) throw error;
      const reason = errorText(error).split("\n").toSorted().join("; ");
      if (reason !== shown) remark(`Waiting up to ${printDuration(waitMs)}, because ${reason}`);
      shown = reason;
    }
    await sleep(RETRY_MS);
  }
}

/** Returns the addresses in the config and the certificate of a host that has joined. */
export function ipsOf({ uplink, gossip }: PatinaConfig): HostIps {
  if (uplink === undefined) {
    const local = splitHostPort(gossip.addr).host;
    return { local, certified: splitHostPort(gossip.external_addr ?? gossip.addr).host };
  }
  const ip = claimedIdentityOf(certificatesIn(uplink.cert_file)[0])?.ip ?? "";
  return { local: ip, certified: ip };
}

/** Stores the local IP address of a restricted host behind NAT, which its certificate does not contain. */
export async function saveLocalIp(tlsDirectory: string, ips: HostIps): Promise<void> {
  const file = join(tlsDirectory, LOCAL_IP_FILE);
  if (isOwnAddress(ips.certified) || isOutboundOnly({ ip: ips.certified }))
    rmSync(file, { force: true });
  else await writePrivately(file, ips.local);
}

/** Returns whether a restricted host has lost the local IP address that it had when it was certified. */
export async function hasLostAddress(config: PatinaConfig): Promise<boolean> {
  const file = config.uplink?.cert_file;
  if (file === undefined) return false;
  const [certificate] = certificatesIn(file);
  const record = certificate && ownRecordOf(certificate);
  // A signer would keep an address that the operator has assigned, or that 0.3 has recorded.
  if (record?.addressedAtMs === undefined || record.isAssigned === true) return false;
  const saved = await readIfPresent(join(dirname(file), LOCAL_IP_FILE));
  return !isOwnAddress(saved?.trim() ?? ipsOf(config).certified);
}

/** Throws `USAGE` if only the config has survived, as when it is restored from a backup before a rebuild. */
export function rejectLostKeys({ configFile }: HostPaths, config: PatinaConfig): void {
  const directory = dirname((config.uplink ?? config.gossip.tls)?.cert_file ?? "");
  if (existsSync(directory)) return;
  const fix =
    "to rebuild this host, move the config away, run the command again, and copy your own settings into the new config";
  throw usageError(`${configFile} exists, but ${directory} is missing; ${fix}`);
}

/** Throws `USAGE` if the files belong to another host than `name`, as in a copy of a disk image. */
export function rejectCopy(paths: HostPaths, config: PatinaConfig, name: string | undefined): void {
  const [certificate] = certificatesIn((config.uplink ?? config.gossip.tls)?.cert_file ?? "");
  const { node } = config.replica;
  if (
    name === undefined ||
    name === node ||
    name === (certificate && ownRecordOf(certificate))?.name
  )
    return;
  const fixes = `if it is a copy, delete ${paths.configFile} and the contents of ${paths.dataDirectory}, and run the command again; otherwise, keep the name ${node}`;
  throw usageError(
    `this host has the keys and data of ${node}, so it cannot join as ${name}; ${fixes}`,
  );
}

/**
 * Replaces a host's own IP addresses in its config file, and keeps everything else including comments. With
 * `isBehindNat`, it adds the `external_addr` keys that the file lacks.
 */
export async function readdressConfig(
  file: string,
  from: HostIps,
  to: HostIps,
  isBehindNat = false,
): Promise<void> {
  const before = readFileSync(file, "utf8");
  const prefixOf = (ip: string): string => joinHostPort(ip, 0).slice(0, -1);
  const complete = isBehindNat && to.local !== to.certified ? withExternalKeys(before) : before;
  const text = complete.replaceAll(ADDRESS_LINE, (line, key: string) => {
    const side = key === "external_addr" ? "certified" : "local";
    const pattern = new RegExp(`(?<=["'])${RegExp.escape(prefixOf(from[side]))}`, "g");
    return line.replaceAll(pattern, prefixOf(to[side]));
  });
  const draft = `${file}.new`;
  try {
    if (text !== before) writeFileSync(draft, text, { mode: statSync(file).mode, flush: true });
    const { config } = loadConfig({ file: text === before ? file : draft, mode: "agent" });
    if (config.uplink === undefined && ipsOf(config).certified !== to.certified) {
      const fix = `set gossip.external_addr in ${file} to that address, or pass --addr`;
      throw usageError(`the signer has certified the address ${to.certified}; ${fix}`);
    }
    await recordMove(stateFolderOf(config), from.certified, to.certified);
    if (text !== before) renameSync(draft, file);
  } finally {
    rmSync(draft, { force: true });
  }
}

/** Copies `addr` to `external_addr` in the sections that can have that key and do not. */
function withExternalKeys(text: string): string {
  return text.replaceAll(/^\[(?:gossip|global\.gossip|signer)\]\n(?:(?!\[).*\n)*/gm, (section) =>
    /^\s*external_addr\b/m.test(section)
      ? section
      : section.replace(/^addr\b.*\n/m, "$&external_$&"),
  );
}

/** Puts addresses first in `renewal.signers`, so that a host can follow a signer's DNS name. */
export function addSigners(file: string, config: PatinaConfig, added: readonly string[]): void {
  if (added.length === 0) return;
  const list = JSON.stringify([...added, ...(config.renewal?.signers ?? [])].slice(0, SIGNERS_MAX));
  const before = readFileSync(file, "utf8");
  const text = before.replace(SIGNERS_KEY, (_line, key: string) => key + list);
  if (text === before) return remark(`Set renewal.signers = ${list} in ${file}.`);
  writeFileSync(`${file}.new`, text, { mode: statSync(file).mode, flush: true });
  renameSync(`${file}.new`, file);
  remark(`Added ${added.join(", ")} to renewal.signers. If the agent runs, run: patina reload`);
}

export function isOwnAddress(ip: string): boolean {
  // Linux lists only one address of the loopback network, but accepts all of them.
  return ip.startsWith("127.") || isInterfaceAddress(ip);
}

/** Validates IP addresses or DNS names, and adds `defaultPort` to those without a port. Throws `USAGE`. */
export function addressFlags(
  flag: string,
  texts: readonly string[],
  defaultPort: number,
): string[] {
  return texts.map((text) => {
    const bare = text.replace(/^\[(.*)\]$/, "$1");
    const address =
      isIP(bare) !== 0 || !text.includes(":") ? joinHostPort(bare, defaultPort) : text;
    if (hostPort.safeParse(address).success && !address.endsWith(":0")) return address;
    const expected = "expected an IP address or a DNS name, with an optional port";
    throw usageError(`${flag} ${text}: ${expected}`);
  });
}

/** Parses a duration of at least `minMs`. Throws `USAGE`. */
export function durationFlag(flag: string, text: string, minMs: number): number {
  const ms = text === "0" ? 0 : readDuration(text);
  if (ms !== null && ms >= minMs && Number.isSafeInteger(ms)) return ms;
  const expected = `expected a duration of at least ${printDuration(minMs)}, such as 30s or 10m`;
  throw usageError(`${flag} ${text}: ${expected}`);
}

/** Default time for which a boot command waits for a signer, and for its name to become free. */
export const BOOT_WAIT_MS = 600_000;
const RETRY_MS = 1_000;
const LOCAL_IP_FILE = "local-address";
const SIGNERS_KEY = /^(\s*(?:renewal\.)?signers\s*=\s*)\[(?:"[^"\n]*"|[\s,])*\]/m;
const ADDRESS_LINE = /^\s*(?:[\w.]+\.)?(addr|external_addr|http|https)\s*=.*$/gm;
