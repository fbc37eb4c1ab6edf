/** `patina join-token`: creates, lists and revokes the tokens with which hosts join. */
import { ambiguousUnitWarning, readDuration } from "#base/text/duration.ts";
import { PatinaError } from "#base/errors.ts";
import type { ClusterAuthorities } from "../../../proxy/control/enrollment/ca-directory.ts";
import type { Role } from "../../../proxy/control/enrollment/protocol.ts";
import { advertisedAddressOf } from "../../../proxy/control/enrollment/signer.ts";
import { ipFlag, nameFlag } from "../../enrollment/host-files.ts";
import { openSigningHost, type SigningHost } from "../../enrollment/signing-host.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { alignColumns } from "../../terminal/text-table.ts";
import type { GlobalOptions } from "../client/targets.ts";

interface TokenOptions {
  readonly role: Role;
  readonly ttl: string;
  readonly region?: string;
  readonly newRegion?: boolean;
  readonly reusable?: boolean;
  readonly name?: string;
  readonly pool?: string;
  readonly addr?: string;
}

/** Prints the join command to stdout, and its conditions to stderr. */
export async function create(options: GlobalOptions & TokenOptions): Promise<void> {
  const token = await createToken(await openSigningHost(options), options);
  const uses = options.reusable === true ? "any number of times" : "once";
  remark(`Run this on the new ${options.role} host. The token works ${uses}, for ${options.ttl}:`);
  print(`patina join ${token}`);
}

/** Stores a new token and returns it. Also deletes the tokens that expired long ago. */
export async function createToken(host: SigningHost, options: TokenOptions): Promise<string> {
  const { signer, tokens } = host;
  const { role, reusable: isReusable = false } = options;
  if (!signer.allow_join) {
    throw usageError("joining is disabled; set signer.allow_join = true and run patina upgrade");
  }
  const ttlMs = readDuration(options.ttl) ?? 0;
  if (ttlMs <= 0 || ttlMs > TTL_MAX_MS) {
    throw usageError(`--ttl ${options.ttl}: expected a duration such as 15m or 24h, up to 720h`);
  }
  remark(ambiguousUnitWarning(options.ttl) ?? []);
  if (isReusable && (options.name ?? options.addr) !== undefined) {
    throw usageError("--name and --addr describe one host, so they cannot be used with --reusable");
  }
  const region = nameFlag("--region", options.region ?? host.region).toLowerCase();
  const name = options.name === undefined ? null : nameFlag("--name", options.name);
  const ip = options.addr === undefined ? null : ipFlag("--addr", options.addr);
  const pool = poolOf(options);
  if (options.newRegion === true) await addRegion(host, region);
  const { pin } = (await authoritiesOf(host, region)).current;
  const nowMs = Date.now();
  for (const { id, expiresAtMs } of await tokens.list()) {
    if (expiresAtMs < nowMs - TTL_MAX_MS) await tokens.revoke(id);
  }
  const terms = { role, region, pool, name, ip, isReusable, expiresAtMs: nowMs + ttlMs };
  return await tokens.create({ ...terms, signer: advertisedAddressOf(signer) }, pin);
}

/** Lists the tokens that can still be used. */
export async function list(options: GlobalOptions & { readonly json?: boolean }): Promise<void> {
  const { signer, tokens, hosts } = await openSigningHost(options);
  const usedIds = new Set((await hosts.list()).hosts.map(({ tokenId }) => tokenId));
  const usable = (await tokens.list())
    .filter(
      (token) => token.signer === advertisedAddressOf(signer) && token.expiresAtMs > Date.now(),
    )
    .filter(({ id, isReusable }) => isReusable || !usedIds.has(id))
    .toSorted((left, right) => left.expiresAtMs - right.expiresAtMs)
    .map(({ id, role, region, pool, isReusable, name, ip, expiresAtMs }) => {
      return {
        id,
        role,
        region,
        pool,
        isReusable,
        name,
        ip,
        expiresAt: new Date(expiresAtMs).toISOString(),
      };
    });
  if (options.json === true) return printJson(usable);
  const rows = usable.map(({ id, role, region, isReusable, expiresAt }) => {
    return [id, role, region, isReusable ? "any" : "1", expiresAt];
  });
  print(alignColumns([["ID", "ROLE", "REGION", "USES", "EXPIRES"], ...rows]));
}

export async function revoke(id: string, options: GlobalOptions): Promise<void> {
  const { tokens } = await openSigningHost(options);
  if (!(await tokens.list()).some((token) => token.id === id)) {
    throw usageError("there is no join token with this ID; see patina join-token list");
  }
  await tokens.revoke(id);
  print(`Revoked ${id}. Hosts that have already joined with it are not affected.`);
}

/** Grants refer to a restricted host by its name or pool, so its token must have one of them. */
function poolOf({ role, name, pool }: TokenOptions): string | undefined {
  if (role !== "restricted" && pool !== undefined)
    throw usageError("--pool needs --role restricted");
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

function usageError(message: string): PatinaError {
  return new PatinaError("USAGE", message);
}

const TTL_MAX_MS = 30 * 86_400_000;
