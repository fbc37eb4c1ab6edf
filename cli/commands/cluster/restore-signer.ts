/** `patina init --ca`: makes this host a signer of an existing cluster, from a copy of the CA keys. */
import { cpSync, existsSync, readdirSync, renameSync, rmSync, chmodSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { PatinaError } from "#base/errors.ts";
import { createLogger } from "#base/logger.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { usageError } from "../../errors.ts";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { signerSection, type SignerConfig } from "#proxy/config/enrollment-sections.ts";
import { CaDirectory } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { moveObstacle } from "#proxy/control/hosts/enrollment/signer/name-rules.ts";
import { ownRecordOf } from "#proxy/control/hosts/enrollment/host-identity.ts";
import { createMemberClient } from "#proxy/control/hosts/enrollment/signer/member-client.ts";
import {
  type HostRecord,
  Rejection,
  STATUS_RETRY,
} from "#proxy/control/hosts/enrollment/protocol.ts";
import { installRenewal } from "#proxy/control/hosts/enrollment/host/renewal.ts";
import { Signer } from "#proxy/control/hosts/enrollment/signer/signer.ts";
import {
  unconfirmedAt,
  unconfirmedTimes,
} from "#proxy/control/hosts/enrollment/signer/token-revocations.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import { certificatesIn } from "#proxy/tls/pem-files.ts";
import { resolveBootstrap } from "#replica/bootstrap.ts";
import { loadConfig, stateFolderOf } from "../../config/config-file.ts";
import { environmentOverrides, overridesFromFlags } from "../../config/overrides.ts";
import { announceArrival } from "../../enrollment/announce-arrival.ts";
import * as boot from "../../enrollment/boot.ts";
import { defaultIp, requireSameVersion, withUsableAddress } from "../../enrollment/host-address.ts";
import * as files from "../../enrollment/host-files.ts";
import { findOwnMove } from "../../enrollment/signer-move.ts";
import { requireOwner } from "../../enrollment/signing-host.ts";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { print, remark } from "../../terminal/output.ts";
import { describeSigner, type InitOptions } from "./init.ts";
import { replaceProcess } from "./replace-process.ts";

/** It can be run again, after a failure and at every boot. `source` is never changed. */
export async function restoreSigner(source: string, options: InitOptions): Promise<void> {
  const paths = files.hostPathsOf(options);
  const members = boot.addressFlags("--member", options.member ?? [], 8787);
  const { wait } = options;
  const waitMs = wait === undefined ? boot.BOOT_WAIT_MS : boot.durationFlag("--wait", wait, 0);
  const context = { paths, members, waitMs };
  if (!existsSync(paths.configFile))
    return await restore(resolve(source), {
      ...context,
      options: await withUsableAddress(options),
    });
  const { config } = loadConfig({ file: paths.configFile, mode: "agent" });
  if (config.signer === undefined) return files.rejectExisting([paths.configFile]);
  boot.rejectLostKeys(paths, config);
  boot.rejectCopy(paths, config, options.name);
  const usable = await withUsableAddress(options, boot.ipsOf(config).local);
  await reboot(config, config.signer, { ...context, options: usable });
}

interface Context {
  readonly paths: files.HostPaths;
  readonly members: readonly string[];
  readonly waitMs: number;
  readonly options: InitOptions;
}

async function restore(source: string, context: Context): Promise<void> {
  const { paths, members, waitMs, options } = context;
  const { admission, addresses, section } = describeSigner(paths, options);
  const caDirectory = await copyKeys(source, paths, admission.region);
  const config = signerSection.parse({ ...section, ...graceOf(options), ca_dir: caDirectory });
  const signer = createSigner(config, { ...admission, members, self: addresses["gossip.addr"] });
  const hasMembers = await findMembers(signer, members.length === 0 ? 0 : waitMs);
  if (!hasMembers) await signer.hosts.addStatements([unconfirmedAt(Date.now())], Date.now());
  const keys = await files.generateHostKeys();
  const request = files.keyRequestsOf(keys, addresses);
  const grant = await untilAccepted(() => signer.admitSigner(admission, request), waitMs);
  if (!("gossip" in grant)) throw usageError("a restricted host cannot be a signer");
  // Addresses at which nothing responds would keep the new database waiting for their data.
  const bootstrap = hasMembers ? [...new Set([...grant.gossip.bootstrap, ...members])] : [];
  const gossip = { ...grant.gossip, bootstrap };
  const { set } = options;
  const notes = await files.writeHostFiles(paths, keys, {
    grant: { ...grant, gossip },
    addresses,
    signer: section,
    set,
    isChart: options.isChart,
  });
  await announceArrival(paths.configFile, grant);
  const { name, role, region, ip } = admission;
  print([
    `Restored a signer on the ${role} ${name} at ${ip}, in the region ${region}.`,
    `  config  ${files.displayPath(paths.configFile)}`,
    ...notes,
    "",
    "Start this host:",
    `  ${files.startCommandOf(role, options)}`,
  ]);
  if (hasMembers) return;
  remark([
    "No member has responded, so this signer lacks the cluster's removals and revocations. It rejects",
    "earlier tokens and hosts until you repeat this command with a live --member. If there is none, run:",
    `  patina join-token confirm${files.configFlagOf(options)}`,
  ]);
}

/** Certifies the address that the host has now. */
export async function reboot(
  config: PatinaConfig,
  section: SignerConfig,
  context: Context,
): Promise<void> {
  const { paths, members, waitMs, options } = context;
  requireOwner(section.ca_dir);
  const before = boot.ipsOf(config);
  const isKept = boot.isOwnAddress(before.local) || ["0.0.0.0", "::"].includes(before.local);
  const chosen = options.addr ?? (isKept ? null : defaultIp(before.local));
  const local = chosen === null ? before.local : files.ipFlag("--addr", chosen);
  const external = options.externalAddr && files.ipFlag("--external-addr", options.externalAddr);
  const certified = external || (before.certified === before.local ? local : before.certified);
  const stateFolder = stateFolderOf(config);
  if (external && local !== "::") requireSameVersion(local, external);
  // The response lists the signer's address, from which this host later renews its own certificates.
  const { host, port } = splitHostPort(section.external_addr ?? section.addr);
  const external_addr = joinHostPort(host === before.certified ? certified : host, port);
  const signer = createSigner(
    { ...section, external_addr },
    {
      region: config.replica.region.toLowerCase(),
      members: [...members, ...config.gossip.bootstrap],
      self: joinHostPort(local, 0),
    },
  );
  await signer.hosts.addStatements(new RemovalStore(stateFolder).all, Date.now());
  if (unconfirmedTimes(await signer.hosts.statements()).length > 0) await findMembers(signer, 0);
  const [certificate] = certificatesIn(config.gossip.tls?.client?.cert_file ?? "");
  const record = certificate && ownRecordOf(certificate);
  const move = record ? await findOwnMove(config, record, signer) : null;
  const request = { boot: { isMoved: certified !== before.certified }, move: move?.identity };
  // Only the operator, through --external-addr, changes an assigned address.
  if (record?.isAssigned === true && request.boot.isMoved) await signer.reassign(record, certified);
  else if (move?.record.isAssigned === true)
    await takeBack(signer, move.record, { certified, waitMs });
  const response = await untilAccepted(() => signer.renew(certificate, request, certified), waitMs);
  if ("cluster" in response)
    await installRenewal({ ...config, stateFolder }, response, { nowMs: Date.now() });
  await boot.readdressConfig(paths.configFile, before, { local, certified }, Boolean(external));
  await announceArrival(paths.configFile, response);
  print(`This host is already the signer ${config.replica.node}, at ${certified}.`);
  if (move !== null) await replaceProcess(config, { ...options, config: paths.configFile });
}

/** Moves an assigned address back to this copy of a signer, once the other copy has stopped. */
async function takeBack(
  signer: Signer,
  latest: HostRecord,
  { certified, waitMs }: { certified: string; waitMs: number },
): Promise<void> {
  await untilAccepted(async () => {
    await signer.census?.refresh(latest);
    return moveObstacle(latest, signer.census);
  }, waitMs);
  await signer.reassign(latest, certified);
}

/** Returns the grace period from the environment or `--set`, which applies before the config exists. */
function graceOf({ set = [] }: InitOptions): { name_grace_ms?: number } {
  const overrides = [...environmentOverrides(process.env), ...overridesFromFlags(set)];
  const override = overrides.findLast(({ key }) => key === "signer.name_grace_ms");
  if (override === undefined) return {};
  const { value, source } = override;
  const text = typeof value === "string" ? value : `${Number(value)}ms`;
  return { name_grace_ms: Math.min(boot.durationFlag(source, text, 1), DAY_MS) };
}

/** Returns the host's CA directory. The source may be read-only, or consist of symbolic links. */
async function copyKeys(source: string, paths: files.HostPaths, region: string): Promise<string> {
  const target = join(paths.dataDirectory, "ca");
  const directory = new CaDirectory(source);
  const { current } = await directory.root().catch((cause: unknown) => {
    const text = `--ca ${source}: expected a copy of a signer's CA directory, with ca.pem and ca.key`;
    throw usageError(`${text} in it or in global/`, { cause });
  });
  if ((await directory.ofRegion(region)) === null) {
    const known = (await directory.regions()).join(", ");
    throw usageError(`the region ${region} has no CA; pass --region with one of ${known}`);
  }
  if (existsSync(target)) {
    if ((await new CaDirectory(target).root()).current.pin !== current.pin)
      files.rejectExisting([target]);
    return target;
  }
  const draft = `${target}.new`;
  rmSync(draft, { recursive: true, force: true });
  // A Kubernetes volume has hidden directories with a second copy of each file.
  const filter = (path: string): boolean => !relative(source, path).startsWith(".");
  cpSync(source, draft, { recursive: true, dereference: true, filter });
  chmodSync(draft, 0o700);
  for (const entry of readdirSync(draft, { recursive: true, withFileTypes: true }))
    chmodSync(join(entry.parentPath, entry.name), entry.isDirectory() ? 0o700 : 0o600);
  renameSync(draft, target);
  return target;
}

export function createSigner(
  config: SignerConfig,
  { region, members, self }: { region: string; members: readonly string[]; self: string },
): Signer {
  const log = createLogger({ level: "error", nowMs: Date.now, write: () => undefined });
  const problems = new Set<string>();
  const seeds = async (): Promise<string[]> => {
    const resolved = await resolveBootstrap(members, self, log);
    remark(resolved.problems.filter((one) => !problems.has(one)).map((one) => `--member ${one}`));
    for (const problem of resolved.problems) problems.add(problem);
    return resolved.addresses;
  };
  return new Signer({
    config,
    // This signer does not listen, so every request comes from its own host.
    isOwnKey: () => Promise.resolve(true),
    own: { region, gossip: null, globalGossip: null },
    census: (directory) => {
      const client = createMemberClient(directory, { addonPath: http3AddonPath() });
      return { client, region, seeds, signers: [] };
    },
    nowMs: () => Date.now(),
  });
}

/** Returns whether a member has responded. The signer then has the removals and the hosts' records. */
async function findMembers({ census }: Signer, waitMs: number): Promise<boolean> {
  const unreachable = new PatinaError("SIGNER_UNREACHABLE", "no member has responded");
  const survey = async (): Promise<boolean> => {
    await census?.refresh();
    if (census?.hasReports !== true) throw unreachable;
    return true;
  };
  const isTemporary = (error: unknown): boolean => error === unreachable;
  return await boot
    .retry(survey, { waitMs: Math.min(waitMs, MEMBER_WAIT_MS), isTemporary })
    .catch((error: unknown) => (isTemporary(error) ? false : Promise.reject(error)));
}

export async function untilAccepted<T>(
  request: () => Promise<T | Rejection>,
  waitMs: number,
): Promise<T> {
  const attempt = async (): Promise<T> => {
    const result = await request();
    if (!(result instanceof Rejection)) return result;
    throw new PatinaError("SIGNER_REFUSED", result.message, { details: { status: result.status } });
  };
  const isTemporary = (error: unknown): boolean =>
    error instanceof PatinaError && error.details["status"] === STATUS_RETRY;
  return await boot.retry(attempt, { waitMs, isTemporary });
}

const MEMBER_WAIT_MS = 30_000;
