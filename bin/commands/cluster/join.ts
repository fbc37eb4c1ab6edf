/** `patina join`: gets this host's certificates and config from a signing host. */
import { accessSync, constants, mkdirSync, readFileSync, rmSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { dirname, join as joinPath, relative } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { decodeToken, type JoinToken } from "../../../proxy/control/enrollment/join-tokens.ts";
import { joinResponse, type JoinRequest } from "../../../proxy/control/enrollment/protocol.ts";
import {
  parseJson,
  readIfPresent,
  writePrivately,
} from "../../../proxy/control/enrollment/record-files.ts";
import { callSigner, fetchAuthority } from "../../../proxy/control/enrollment/signer-client.ts";
import { defaultNodeName } from "../../config/node-name.ts";
import { addressesOf, TLS_DIRECTORY } from "../../enrollment/host-config.ts";
import {
  generateHostKeys,
  hostPathsOf,
  ipFlag,
  keyRequestsOf,
  nameFlag,
  rejectExisting,
  startCommandOf,
  writeHostFiles,
  type HostKeys,
  type HostOptions,
} from "../../enrollment/host-files.ts";
import { print, remark } from "../../terminal/output.ts";

/** If it fails, it can be run again with the same token, even a single-use one. */
export async function join(text: string, options: HostOptions): Promise<void> {
  const token = readToken(text);
  const name = nameFlag("--name", options.name ?? defaultNodeName());
  const chosenIp = options.addr === undefined ? undefined : ipFlag("--addr", options.addr);
  const paths = hostPathsOf(options);
  const pendingFile = joinPath(paths.dataDirectory, "join-pending.json");
  const pending = parseJson((await readIfPresent(pendingFile)) ?? "null", pendingJoin);
  rejectExisting([paths.configFile]);
  if (pending === null) rejectExisting([joinPath(paths.dataDirectory, TLS_DIRECTORY.cluster)]);
  mkdirSync(dirname(paths.configFile), { recursive: true });
  accessSync(dirname(paths.configFile), constants.W_OK);

  const connection = { address: token.signer, localAddress: chosenIp };
  const { authority, localAddress } = await waitForSigner(connection, token.pin);
  // The keys are stored before they are used, because only the same keys can use the token again.
  const keys: HostKeys = pending?.tokenId === token.id ? pending.keys : await generateHostKeys();
  await writePrivately(pendingFile, JSON.stringify({ tokenId: token.id, keys }));
  const body: JoinRequest = {
    token: { id: token.id, secret: token.secret },
    name,
    canBeRestricted: true,
    ...keyRequestsOf(keys, addressesOf(localAddress, options.set)),
  };
  const grant = await callSigner(
    { ...connection, authority },
    { path: "/v1/join", body, response: joinResponse },
  );

  const { role, region, pool, cluster } = grant.host;
  const ip = splitHostPort(cluster.address).host;
  // Behind NAT, the host cannot listen on the address that the signer has certified.
  const addresses = addressesOf(isOwnAddress(ip) ? ip : localAddress, options.set);
  await writeHostFiles(paths, keys, { grant, addresses, set: options.set });
  rmSync(pendingFile);
  if (options.name !== undefined && options.name !== grant.host.name)
    remark("--name was ignored, because the join token determines the name of this host");
  const kind = role === "restricted" ? "restricted host" : role;
  const inPool = pool === undefined ? "" : ` and the pool ${pool}`;
  print([
    `Joined as the ${kind} ${grant.host.name} at ${ip}, in the region ${region}${inPool}.`,
    `  config  ${relative(".", paths.configFile)}`,
    "",
    "Start this host:",
    `  ${startCommandOf(role, options)}`,
  ]);
}

/** Retries while the connection is refused, because hosts are often started at the same time. */
async function waitForSigner(
  ...[connection, pin]: Parameters<typeof fetchAuthority>
): ReturnType<typeof fetchAuthority> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await fetchAuthority(connection, pin);
    } catch (error) {
      const { code } = ((error as Error).cause ?? {}) as NodeJS.ErrnoException;
      if (code !== "ECONNREFUSED" || attempt > WAIT_SECONDS) throw error;
    }
    if (attempt === 1)
      remark(`Waiting up to ${WAIT_SECONDS} s for Patina to start at ${connection.address}`);
    await sleep(1_000);
  }
}

function readToken(text: string): JoinToken {
  const token = decodeToken((text === "-" ? readFileSync(0, "utf8") : text).trim());
  if (token !== null) return token;
  // The text is not repeated, because most of it may be a valid secret.
  throw new PatinaError(
    "USAGE",
    "the join token is incomplete or mistyped; copy the whole word that starts with patina1_",
  );
}

function isOwnAddress(ip: string): boolean {
  return Object.values(networkInterfaces()).some((all) =>
    all?.some(({ address }) => address === ip),
  );
}

const WAIT_SECONDS = 30;
const keyPair = z.object({ keyPem: z.string(), requestPem: z.string() });
const pendingJoin = z.object({
  tokenId: z.string(),
  keys: z.object({ cluster: keyPair, global: keyPair }),
});
