/** `patina join-token`: creates, lists and revokes the tokens with which hosts join. */
import { ambiguousUnitWarning, readDuration } from "#base/text/duration.ts";
import { PatinaError } from "#base/errors.ts";
import { NO_ADDRESS } from "#model/rows/grants.ts";
import { usageError } from "../../errors.ts";
import { SIGNERS_MAX } from "#proxy/config/enrollment-sections.ts";
import type { ClusterAuthorities } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { decodeToken, termsOf } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import { isRestricted, type Role } from "#proxy/control/hosts/enrollment/protocol.ts";
import { RemovalIssuer } from "#proxy/control/hosts/enrollment/signer/removal-issuer.ts";
import { advertisedAddressOf } from "#proxy/control/hosts/enrollment/signer/signer.ts";
import {
  isRevoked,
  confirmationOf,
  REUSABLE_TTL_MAX_MS,
  revocationOf,
  unconfirmedTimes,
} from "#proxy/control/hosts/enrollment/signer/token-revocations.ts";
import { storeRemovals } from "#proxy/removals/removal-store.ts";
import { addressFlags, durationFlag } from "../../enrollment/boot.ts";
import { ipFlag, nameFlag } from "../../enrollment/host-files.ts";
import {
  exchangeWithSigners,
  openSigningHost,
  type SigningHost,
} from "../../enrollment/signing-host.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { alignColumns } from "../../terminal/text-table.ts";
import type { GlobalOptions } from "../client/targets.ts";
import { extendGrant } from "./grants.ts";

interface TokenOptions {
  readonly role: Role;
  readonly ttl: string;
  readonly region?: string;
  readonly newRegion?: boolean;
  readonly reusable?: boolean;
  readonly name?: string;
  readonly pool?: string;
  readonly addr?: string;
  readonly outboundOnly?: boolean;
  readonly app?: string[];
  readonly ephemeral?: string;
  readonly signer?: string[];
}

/** Prints the join command to stdout, and its conditions to stderr. */
export async function create(options: GlobalOptions & TokenOptions): Promise<void> {
  const host = await openSigningHost(options);
  const token = await createToken(host, options);
  await grantApps(host, options).catch(async (error: unknown) => {
    await host.tokens.delete(decodeToken(token)?.id ?? "");
    throw error;
  });
  const uses = options.reusable === true ? "any number of times" : "once";
  remark(`Run this on the new ${options.role} host. The token works ${uses}, for ${options.ttl}:`);
  print(`patina join ${token}`);
}

async function grantApps(host: SigningHost, options: GlobalOptions & TokenOptions): Promise<void> {
  const { app, name, pool = "", region = host.region } = options;
  if (app === undefined) return;
  const key = { kind: name === undefined ? "pool" : "host", name: name ?? pool } as const;
  if (name !== undefined) await checkGrantee(host, name);
  const isOwnRegion = region.toLowerCase() === host.region.toLowerCase();
  if (isOwnRegion || (await host.directory.global()) === null) {
    const apps = await extendGrant(key, app, options);
    return remark(`The ${key.kind} ${key.name} may serve ${apps.join(", ")}.`);
  }
  remark([
    `warning: nothing was granted, because ${region} has its own cluster. Run this on a member there:`,
    `  patina grants add --${key.kind} ${key.name} --app ${app.join(" ")}`,
  ]);
}

/** A grant applies immediately, so a name that is in use by mistake gives another host the apps. */
async function checkGrantee(host: SigningHost, name: string): Promise<void> {
  const { hosts, removed } = await host.hosts.list();
  const holder = hosts.findLast((one) => one.name === name && !removed.includes(one.id));
  if (holder === undefined) return;
  if (!isRestricted(holder))
    throw usageError(`--name ${name} belongs to a member of the cluster; choose another name`);
  remark(
    `warning: a host named ${name} has already joined, and the grant applies to it now. If that is a mistake, correct it with patina grants set.`,
  );
}

/** Stores a new token and returns it. Also deletes the tokens that expired long ago. */
export async function createToken(host: SigningHost, options: TokenOptions): Promise<string> {
  const { signer, tokens } = host;
  const { role, reusable: isReusable = false } = options;
  if (!signer.allow_join) {
    throw usageError("joining is disabled; set signer.allow_join = true and run patina upgrade");
  }
  const ttlMs = readDuration(options.ttl) ?? 0;
  if (ttlMs <= 0 || ttlMs > (isReusable ? REUSABLE_TTL_MAX_MS : TTL_MAX_MS)) {
    const expected = "expected a duration such as 15m or 24h, up to 30d, or 1825d with --reusable";
    throw usageError(`--ttl ${options.ttl}: ${expected}`);
  }
  remark(ambiguousUnitWarning(options.ttl) ?? []);
  if (isReusable && options.addr !== undefined && options.name === undefined) {
    throw usageError("--addr describes one host, so with --reusable it needs --name");
  }
  const extras = { ...expiryOf(options), ...signersOf(options) };
  const region = nameFlag("--region", options.region ?? host.region).toLowerCase();
  const name = options.name === undefined ? null : nameFlag("--name", options.name);
  const assigned = options.addr === undefined ? null : ipFlag("--addr", options.addr);
  const ip = options.outboundOnly === true ? NO_ADDRESS : assigned;
  const pool = poolOf(options);
  if (options.newRegion === true) await addRegion(host, region);
  const { current } = await authoritiesOf(host, region);
  const nowMs = Date.now();
  for (const { id, expiresAtMs } of await tokens.list()) {
    if (expiresAtMs < nowMs - TTL_MAX_MS) await tokens.delete(id);
  }
  const terms = { role, region, pool, name, ip, isReusable, expiresAtMs: nowMs + ttlMs };
  const origin = { signer: advertisedAddressOf(signer), createdAtMs: nowMs };
  return await tokens.create({ ...terms, ...extras, ...origin }, current);
}

function expiryOf({ ephemeral }: TokenOptions): { expireAfterMs?: number } {
  if (ephemeral === undefined) return {};
  remark(ambiguousUnitWarning(ephemeral) ?? []);
  return { expireAfterMs: durationFlag("--ephemeral", ephemeral, 1_000) };
}

function signersOf({ signer, reusable }: TokenOptions): { signers?: string[] } {
  if (signer === undefined) return {};
  if (reusable !== true)
    throw usageError("--signer needs --reusable, because only this signer accepts other tokens");
  if (signer.length >= SIGNERS_MAX)
    throw usageError(`--signer accepts at most ${SIGNERS_MAX - 1} addresses`);
  return { signers: addressFlags("--signer", signer, 8790) };
}

/** Lists the tokens that can still be used. */
export async function list(options: GlobalOptions & { readonly json?: boolean }): Promise<void> {
  const { signer, tokens, hosts } = await openSigningHost(options);
  const usedIds = new Set((await hosts.list()).hosts.map(({ tokenId }) => tokenId));
  const statements = await hosts.statements();
  const usable = (await tokens.list())
    .filter((token) => token.isReusable || token.signer === advertisedAddressOf(signer))
    .filter(({ id, expiresAtMs }) => expiresAtMs > Date.now() && !isRevoked(id, statements))
    .filter(({ id, isReusable }) => isReusable || !usedIds.has(id))
    .toSorted((left, right) => left.expiresAtMs - right.expiresAtMs)
    .map(({ id, role, region, pool, isReusable, name, ip, expiresAtMs, expireAfterMs }) => {
      return {
        id,
        role,
        region,
        pool,
        isReusable,
        name,
        ip,
        expiresAt: new Date(expiresAtMs).toISOString(),
        expireAfterMs,
      };
    });
  if (options.json === true) return printJson(usable);
  const rows = usable.map(({ id, role, region, isReusable, expiresAt }) => {
    return [id, role, region, isReusable ? "any" : "1", expiresAt];
  });
  print(alignColumns([["ID", "ROLE", "REGION", "USES", "EXPIRES"], ...rows]));
}

/** Revokes a token, which `text` identifies by its ID or contains. Fails if a peer has not received that. */
export async function revoke(text: string, options: GlobalOptions): Promise<void> {
  const host = await openSigningHost(options);
  const decoded = decodeToken(text);
  const id = decoded?.id ?? text;
  const stored = (await host.tokens.list()).find((token) => token.id === id);
  const isUsed = (await host.hosts.list()).hosts.some(({ tokenId }) => tokenId === id);
  const isKnown = decoded !== null || isUsed || isRevoked(id, await host.hosts.statements());
  if (stored === undefined && !isKnown) {
    const fix = "see patina join-token list, or pass the token itself";
    throw usageError(`this signer knows no join token with this ID; ${fix}`);
  }
  const { isReusable = true, expiresAtMs = Date.now() + REUSABLE_TTL_MAX_MS } =
    stored ?? (decoded && termsOf(decoded)) ?? {};
  if (isReusable) await host.hosts.addStatements([revocationOf(id, expiresAtMs)], Date.now());
  await host.tokens.delete(id);
  const failures = isReusable ? await spread(host) : [];
  print(`Revoked ${id}. Hosts that have already joined with it are not affected.`);
  if (failures.length === 0) return;
  const effect = "these signers accept the token until they reach this one or a member";
  throw new PatinaError("SIGNER_UNREACHABLE", [...failures, effect].join("\n"));
}

/** Lets a signer that was restored without any member accept earlier tokens and hosts. */
export async function confirm(options: GlobalOptions): Promise<void> {
  const host = await openSigningHost(options);
  const times = unconfirmedTimes(await host.hosts.statements());
  if (times.length === 0) return print("This signer already accepts earlier tokens.");
  await host.hosts.addStatements(times.map(confirmationOf), Date.now());
  remark(await spread(host));
  print([
    "This signer now accepts earlier tokens and hosts. The removals and revocations in its backup still apply.",
    "Repeat any that the backup lacks with patina join-token revoke TOKEN and patina hosts remove NAME.",
  ]);
}

/** Passes the statements to this host's replica and to the peers. Returns why any peer has failed. */
async function spread(host: SigningHost): Promise<string[]> {
  const removals = await new RemovalIssuer(host).issue(host.region.toLowerCase(), Date.now());
  await storeRemovals(host.stateFolder, removals);
  return await exchangeWithSigners(host);
}

/** Grants refer to a restricted host by its name or pool, so its token must have one of them. */
function poolOf({ role, name, pool, app, outboundOnly }: TokenOptions): string | undefined {
  for (const [flag, value] of Object.entries({ pool, app, "outbound-only": outboundOnly }))
    if (role !== "restricted" && value !== undefined)
      throw usageError(`--${flag} needs --role restricted`);
  if (role === "restricted" && (name ?? pool) === undefined) {
    throw usageError("a restricted host cannot choose its name; add --name, --pool or both");
  }
  return pool === undefined ? undefined : nameFlag("--pool", pool);
}

/**
 * A region's CA is created only on request. Otherwise a typo, or a signer that has not been given the
 * region's CA yet, would start a second cluster that cannot connect to the first.
 */
async function addRegion({ directory, hosts, signer }: SigningHost, region: string): Promise<void> {
  if ((await directory.ofRegion(region)) !== null) return;
  if ((await hosts.list()).hosts.some((host) => host.region === region)) {
    throw usageError(
      `the region ${region} already has hosts; copy its CA from another signing host`,
    );
  }
  await directory.addRegion(region);
  const next =
    signer.peers.length > 0 ? ` Copy ${directory.path}/regions to the other signers.` : "";
  remark(`Created a CA for the region ${region}.${next}`);
}

async function authoritiesOf(
  { directory }: SigningHost,
  region: string,
): Promise<ClusterAuthorities> {
  const authorities = await directory.ofRegion(region);
  if (authorities !== null) return authorities;
  const known = (await directory.regions()).join(", ");
  throw usageError(`the region ${region} has no cluster; use one of ${known}, or add --new-region`);
}

const TTL_MAX_MS = 30 * 86_400_000;
