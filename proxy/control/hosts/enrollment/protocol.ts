/**
 * The messages between a signing host and the hosts that it issues certificates to. Each is the
 * JSON body of a POST request or its response, over TLS 1.3.
 *
 *     /v1/join    authenticated by a join token        JoinRequest -> JoinGrant
 *     /v1/renew   authenticated by a host certificate  RenewRequest -> Renewal
 *     /v1/hosts   authenticated by a signer certificate HostList   -> HostList
 *
 * A restricted host receives a RestrictedJoin and a RestrictedRenewal instead.
 *
 * Both sides validate every message. Unknown fields are dropped, so that releases can be mixed.
 */
import { createPublicKey, type KeyObject, type X509Certificate } from "node:crypto";
import { z } from "zod";
import { hostPort, ipPort, name } from "#replica/config-fields.ts";
import { SIGNERS_MAX } from "../../../config/enrollment-sections.ts";
import { MEMBERS_MAX } from "../../../config/uplink-section.ts";
import { parseRemoval } from "../../../removals/removal.ts";
import { arrival } from "../addresses/arrival.ts";

/** Maximum number of hosts or removals in a list of one message. A signer sends the newest ones. */
export const HOSTS_MAX = 10_000;

/** Maximum size of a `HostList` in bytes, which is enough for `HOSTS_MAX` records. */
export const HOST_LIST_BYTES_MAX = 8 * 1024 * 1024;

export const role = z.enum(["edge", "worker", "restricted"]);
export type Role = z.infer<typeof role>;

export const tokenId = z.string().regex(/^[0-9a-f]{12}$/);
export const hostId = z.string().regex(/^[0-9a-f]{40}$/);

const pem = z.string().max(16_384);
const port = z.int().min(1).max(65_535);

/**
 * A host's membership in one cluster: its gossip address, and its public key as base64 SPKI. Of a
 * restricted host's address, only the IP address is used.
 */
const membership = z.object({ address: ipPort, publicKey: z.base64().max(128) });

const timestamp = z.int().min(0).max(8.64e15);

/** A host that has joined. Its ID is the pin of `cluster.publicKey`, and only its address can change. */
export const hostRecord = z.object({
  id: hostId,
  name,
  role,
  region: name,
  /** Set only for a restricted host that is in a pool. */
  pool: name.optional(),
  joinedAtMs: timestamp,
  /** The token that the host joined with, or null for the host that ran `patina init`. */
  tokenId: tokenId.nullable(),
  cluster: membership,
  /** Set only for the edges of a platform with a cluster per region. */
  global: membership.nullable(),
  /** Set only for an ephemeral host, which expires when it has been gone for this long. */
  expireAfterMs: z.int().min(1).optional(),
  /** When the host got its IP address. It orders the hosts that have had one address. Unset before 0.4. */
  addressedAtMs: timestamp.optional(),
  /** True if the operator chose the IP address. Otherwise a signer observed it. */
  isAssigned: z.boolean().optional(),
  /** The ID of the host whose name this one has taken. */
  replaces: hostId.optional(),
});
export type HostRecord = z.infer<typeof hostRecord>;

/** Returns when a host got its IP address. Of two hosts at one address, the later one has it now. */
export function addressedAtMsOf({ addressedAtMs, joinedAtMs }: HostRecord): number {
  return addressedAtMs ?? joinedAtMs;
}

/** A removal without its signatures. */
export const removalStatement = z.object({
  name: z.string().regex(/^[\w.-]{1,63}$/),
  keys: z.array(hostId).min(1).max(2).readonly(),
  successor: hostId.nullable(),
  expiresAtMs: timestamp,
});

export const hostList = z
  .object({
    hosts: z.array(hostRecord).max(HOSTS_MAX),
    /** A list that 0.7 has stored in a Kubernetes Secret has the restricted hosts here. */
    restricted: z.array(hostRecord).max(HOSTS_MAX).default([]),
    removed: z.array(hostId).max(HOSTS_MAX),
    statements: z.array(removalStatement).max(HOSTS_MAX).default([]),
  })
  .transform(({ hosts, restricted, ...rest }) => ({ hosts: [...hosts, ...restricted], ...rest }));
export type HostList = z.infer<typeof hostList>;

/** Returns a list as it is sent. */
export function encodeHostList(list: HostList): z.input<typeof hostList> {
  const hosts = list.hosts.slice(-HOSTS_MAX);
  const sent = new Set(hosts.map(({ id }) => id));
  const removed = new Set(list.removed);
  return {
    hosts,
    removed: [...removed.difference(sent), ...removed.intersection(sent)].slice(-HOSTS_MAX),
    statements: list.statements.slice(-HOSTS_MAX),
  };
}

export function isRestricted(holder: { readonly role: Role }): boolean {
  return holder.role === "restricted";
}

const keyRequest = z.object({ signingRequest: z.string().max(2_048), gossipPort: port });

const presentedToken = z.object({
  id: tokenId,
  secret: z.string().max(64),
  terms: z.string().max(5_120).optional(),
});

/** The joining host does not know its role yet, so it always requests both memberships. */
export const joinRequest = z.object({
  token: presentedToken,
  name,
  cluster: keyRequest,
  global: keyRequest,
});
export type JoinRequest = z.infer<typeof joinRequest>;

const sentServer = z.object({ pem: z.string().max(3_072), gossipPort: port });

export const renewRequest = z.object({
  /** Set by `patina join`. `isMoved` is true if the host no longer has the address in its config. */
  boot: z.object({ isMoved: z.boolean() }).optional(),
  /** Set by `patina join` since 0.8. The signer uses it only for a host that cannot renew otherwise. */
  token: presentedToken.optional(),
  /** The identity that has superseded a booting host. The signer's own record may be older. */
  move: z.string().max(2_200).optional(),
  /** The server certificates of a member whose certificates have no identity. */
  servers: z.object({ cluster: sentServer, global: sentServer.nullable() }).optional(),
});
export type RenewRequest = z.infer<typeof renewRequest>;

/** The trusted CAs of one cluster, and a host's certificates in it. */
const credentials = z.object({ authorities: pem, server: pem, client: pem });
export type Credentials = z.infer<typeof credentials>;

export const signerList = z.array(hostPort).max(SIGNERS_MAX);

export const memberList = z.array(ipPort).max(MEMBERS_MAX);

/** Removals in a later format are skipped. */
export const removalList = z
  .array(z.unknown())
  .transform((all) => all.flatMap((one) => parseRemoval(JSON.stringify(one)) ?? []));

export const renewal = z.object({
  cluster: credentials,
  global: credentials.nullable(),
  signers: signerList,
  /** The removals that the host must enforce. */
  removals: removalList.default([]),
  /** Some members of the host's clusters, starting with live ones. */
  members: memberList.default([]),
  globalMembers: memberList.default([]),
  /** Set if the host has to announce its address to a member itself. */
  arrival: arrival.optional(),
});
export type Renewal = z.infer<typeof renewal>;

/** The `[gossip]` keys that a new host needs in order to reach the members of a cluster. */
export const gossipSettings = z.object({
  bootstrap: z.array(ipPort).max(16),
  cluster_id: z.int().optional(),
  member_id: z.int().optional(),
  max_mtu: z.int().optional(),
  preset: z.string().max(32).optional(),
});
export type GossipSettings = z.infer<typeof gossipSettings>;

/** File name of an edge secret. It cannot contain a path. */
export const secretName = name;

/** The defaults of a cluster from `patina init`. Only edges receive the `[acme]` keys. */
export const secureDefaults = z.object({ acme: z.record(z.string(), z.unknown()) });
export type SecureDefaults = z.infer<typeof secureDefaults>;

/** The signer's `relay.mode`, which a new host inherits. */
const relayMode = z.enum(["off", "listen", "on"]).optional();

/** Config values by their dotted keys. See `new-cluster-keys.ts`. */
export const inheritedKeys = z.record(z.string(), z.unknown());

export const joinGrant = renewal.extend({
  relayMode,
  inherited: inheritedKeys.optional(),
  secure: secureDefaults.optional(),
  host: hostRecord,
  gossip: gossipSettings,
  globalGossip: gossipSettings.nullable(),
  /** Base64 contents of the edge secrets by file name. Empty for a worker host. */
  secrets: z.record(secretName, z.base64()),
  /** The public half of the edge key, or null if the signer has none. */
  edgePublicKey: pem.nullable(),
});
export type JoinGrant = z.infer<typeof joinGrant>;

/** Contains no secret, and names no host other than the signers and some members. */
export const restrictedRenewal = z.object({
  authorities: pem,
  client: pem,
  signers: signerList,
  members: memberList,
  arrival: arrival.optional(),
});
export type RestrictedRenewal = z.infer<typeof restrictedRenewal>;

const restrictedJoin = restrictedRenewal.extend({
  relayMode,
  inherited: inheritedKeys.optional(),
  host: hostRecord,
  secure: secureDefaults.optional(),
});
export type RestrictedJoin = z.infer<typeof restrictedJoin>;

export const joinResponse = z.union([joinGrant, restrictedJoin]);
export type JoinResponse = z.infer<typeof joinResponse>;

/** A request that the signer rejects. `message` is sent to the client. */
export class Rejection {
  readonly status: number;
  readonly message: string;
  /** Distinguishes rejections that have the same status. */
  readonly code: "unconfirmed" | undefined;

  constructor(status: number, message: string, code?: Rejection["code"]) {
    this.status = status;
    this.message = message;
    this.code = code;
  }
}

/** HTTP status for a removed host, or a revoked or expired token. No other signer will accept it either. */
export const STATUS_REMOVED = 410;

/** HTTP status for a host that has to join with new keys, for example because another has taken its name. */
export const STATUS_REPLACED = 412;

/** HTTP status for a request that can succeed later without any change. */
export const STATUS_RETRY = 425;

/** Returns the public key of a host's membership. */
export function publicKeyOf({ publicKey }: HostRecord["cluster"]): KeyObject {
  return createPublicKey({ key: Buffer.from(publicKey, "base64"), type: "spki", format: "der" });
}

/** Returns the URI that identifies a host in its certificates. */
export function hostUriOf({ role, region, name }: HostRecord): string {
  return `${HOST_URI_PREFIX}${role}:${region}:${name}`;
}

/** Returns whether a certificate comes from a signer, and not from `patina tls`. */
export function isFromSigner({ subjectAltName = "" }: X509Certificate): boolean {
  return subjectAltName.includes(`URI:${HOST_URI_PREFIX}`);
}

const HOST_URI_PREFIX = "urn:patina:";
