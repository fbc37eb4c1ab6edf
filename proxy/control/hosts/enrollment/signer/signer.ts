/**
 * Decides which hosts get certificates, and maintains their records.
 *
 * The role and region in a record come from the token, and the IP address from the token or the connection.
 * A signing request contributes only its public key. A renewal certifies the recorded keys again. A record
 * that is missing is rebuilt from the host's certificate, so only removals and revocations are irreplaceable.
 */
import { createHmac, type KeyObject, type X509Certificate } from "node:crypto";
import { PatinaError } from "#base/errors.ts";
import { LruCache } from "#base/lru-cache.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { serialQueue } from "#base/serial-task.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { keyOfSigningRequest } from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { SIGNERS_MAX, type SignerConfig } from "#proxy/config/enrollment-sections.ts";
import { takeoverOf, type RemovalStatement } from "#proxy/removals/removal.ts";
import {
  checkHost,
  HOST_POLICIES,
  type IdentifiedHost,
  identifyHost,
  verifyHost,
} from "#proxy/tls/host-verifier.ts";
import type { Arrival } from "../../addresses/arrival.ts";
import { CaDirectory, certificatesOf } from "./ca-directory.ts";
import { Census, type CensusOptions } from "./census.ts";
import { certifiedRecordOf, ipOfHost, legacyRecordOf, signedRecordOf } from "./certified-record.ts";
import { activeHosts, HostRegistry, removedNames } from "./host-registry.ts";
import { versionObstacle } from "../ip-versions.ts";
import { TokenStore, type TokenRecord } from "./join-tokens.ts";
import * as rules from "./name-rules.ts";
import {
  addressedAtMsOf,
  hostRecord,
  isRestricted,
  Rejection,
  STATUS_REMOVED,
  STATUS_REPLACED,
  STATUS_RETRY,
  type HostList,
  type HostRecord,
  type JoinRequest,
  type JoinResponse,
  type Renewal,
  type RenewRequest,
  type RestrictedRenewal,
} from "../protocol.ts";
import {
  type LockedOutHost,
  lockedOut,
  readmissionOf,
  removed,
  withTokenProblem,
} from "./readmission.ts";
import { RemovalIssuer } from "./removal-issuer.ts";
import { ResponseIssuer, type IssuerOptions } from "./response-issuer.ts";
import { isRevoked, UNCONFIRMED_TEXT, unconfirmedTimes } from "./token-revocations.ts";

export interface SignerOptions extends IssuerOptions {
  /** Returns whether a key is the signing host's. That host has the CA keys, so it never needs a token. */
  readonly isOwnKey?: ((pin: string) => Promise<boolean>) | undefined;
  /** Connects the signer to the running clusters. Without it, no name passes to another host. */
  readonly census?: ((directory: CaDirectory) => CensusOptions) | undefined;
  /** Returns the removals and revocations that the signing host has received from its peers. */
  readonly received?: (() => readonly RemovalStatement[]) | undefined;
  /** Returns why the signing host's cluster cannot accept a new restricted host, or null. */
  readonly restrictedObstacle?:
    | ((host: { name: string; ip: string }) => Promise<string | null>)
    | undefined;
  /** Notifies the signing host's cluster of a host's new address. Must not reject. */
  readonly announce?: ((arrival: Arrival) => Promise<boolean>) | undefined;
}

/** The attributes of a new host that the signer has established. */
type Admission = Pick<
  HostRecord,
  "name" | "role" | "region" | "pool" | "tokenId" | "expireAfterMs" | "isAssigned"
> & { readonly ip: string };

type KeyRequests = Pick<JoinRequest, "cluster" | "global">;

export class Signer {
  readonly directory: CaDirectory;
  readonly hosts: HostRegistry;
  readonly removals: RemovalIssuer;
  readonly tokens: TokenStore;
  readonly census: Census | null;
  /** The signers that are not in `signer.peers`, and have responded to the last exchange. */
  learnedPeers: readonly string[] = [];
  readonly #responses: ResponseIssuer;
  readonly #options: SignerOptions;
  /** By token ID, the host that the token readmits with new keys. Its name needs no grace period. */
  readonly #formerKeyByToken = new LruCache<string | null, string>(READMISSIONS_MAX);
  /** Records change one at a time, so that two hosts cannot both use a single-use token or one name. */
  readonly #serially = serialQueue();

  constructor(options: SignerOptions) {
    const { config, census, nowMs } = options;
    this.#options = options;
    this.directory = new CaDirectory(config.ca_dir);
    this.hosts = new HostRegistry(config.ca_dir);
    this.removals = new RemovalIssuer(this);
    this.tokens = new TokenStore(config.ca_dir);
    this.#responses = new ResponseIssuer(this, options);
    const { directory, hosts, removals } = this;
    this.census = census
      ? new Census({ directory, hosts, removals, nowMs }, census(directory))
      : null;
  }

  /** The addresses of this signer and the others. */
  get addresses(): string[] {
    const { config } = this.#options;
    const all = [advertisedAddressOf(config), ...config.peers, ...this.learnedPeers];
    return [...new Set(all)].slice(0, SIGNERS_MAX);
  }

  /** Admits the host that connected from `sourceIp`, if its token allows that. */
  async join(request: JoinRequest, sourceIp: string): Promise<JoinResponse | Rejection> {
    const token = await this.#authorize(request.token);
    if (token instanceof Rejection) return token;
    const { role, region, pool, id: tokenId, expireAfterMs } = token;
    const address = token.ip === null ? { ip: sourceIp } : { ip: token.ip, isAssigned: true };
    const name = nameOf(token, request, (await this.directory.root()).current.keyPem);
    const admission = { name, role, region, pool, tokenId, expireAfterMs, ...address };
    return await this.#admit(admission, token, request);
  }

  /** Admits the host that runs `patina init`. It has the CA keys, and therefore needs no token. */
  async admitSigner(
    admission: Omit<Admission, "tokenId">,
    request: KeyRequests,
  ): Promise<JoinResponse | Rejection> {
    const claim = { id: null, name: admission.name, region: admission.region, isReusable: false };
    return await this.#admit({ ...admission, tokenId: null }, claim, request);
  }

  /** Issues new certificates to the host that has proved possession of the key in `certificate`. */
  async renew(
    certificate: X509Certificate | undefined,
    request: RenewRequest,
    sourceIp: string,
  ): Promise<Renewal | RestrictedRenewal | Rejection> {
    const claimed = certificate && (await this.#recordOf(certificate, request));
    if (claimed instanceof Rejection) return claimed;
    const host = claimed && (await this.#identify(claimed, certificate));
    if (!claimed || !host) {
      return new Rejection(403, "the client certificate does not belong to a known host");
    }
    await this.importReceived();
    if (await this.#isUnconfirmed(claimed.joinedAtMs)) await this.census?.refresh(claimed);
    const isRemoved = await this.hosts.isRemoved(claimed.id);
    // `#reinstate` recognizes a superseded host, because that changes records.
    const revocations = { isRemoved: () => isRemoved, isSuperseded: () => false };
    const checked = checkHost(host, HOST_POLICIES.renewal, revocations, this.#options.nowMs());
    const recertify = () => this.#recertify(claimed, request, sourceIp, host.expiresAtMs);
    if (checked.ok || (!isRemoved && (await this.#options.isOwnKey?.(claimed.id))))
      return await recertify();
    const lockedOutHost = { record: claimed, isRemoved, validFromMs: host.validFromMs };
    const token = await this.#readmit(lockedOutHost, request.token, checked.error.message);
    if (token instanceof Rejection) return token;
    const response = await recertify();
    if (!(response instanceof Rejection)) await this.tokens.deleteIfSingleUse(token.id);
    return response;
  }

  /** Changes the assigned address of the signing host itself. */
  async reassign(host: HostRecord, ip: string): Promise<void> {
    await this.hosts.adopt([this.#addressed(host, ip, await this.hosts.list())]);
  }

  /** Returns whether a client certificate belongs to a signer, which is a holder of the root CA's key. */
  async isSigner(certificate: X509Certificate | undefined): Promise<boolean> {
    const authorities = certificatesOf(await this.directory.root());
    // Only a rotation of the CA revokes a signer, because it can certify any key for itself.
    const evidence = { authorities, isRemoved: () => false, isSuperseded: () => false };
    return verifyHost(certificate, HOST_POLICIES.signerPeer, evidence, this.#options.nowMs()).ok;
  }

  async isOwnCluster({ region }: HostRecord): Promise<boolean> {
    const isPerRegion = (await this.directory.global()) !== null;
    return !isPerRegion || region === this.#options.own.region.toLowerCase();
  }

  /** Records the removals and revocations that other signers have issued. */
  async importReceived(): Promise<void> {
    const { received, nowMs } = this.#options;
    await this.hosts.addStatements(received?.() ?? [], nowMs());
  }

  async #authorize(presented: JoinRequest["token"]): Promise<TokenRecord | Rejection> {
    const unknown = new Rejection(403, `the join token is unknown or was revoked; ${NEW_TOKEN}`);
    const token = await this.tokens.authenticate(presented, this.directory);
    if (token === null) return unknown;
    // Otherwise a copy of the directory would allow a second use.
    if (!token.isReusable && token.signer !== advertisedAddressOf(this.#options.config))
      return unknown;
    if (this.#options.nowMs() >= token.expiresAtMs) {
      const expiry = new Date(token.expiresAtMs).toISOString();
      return new Rejection(STATUS_REMOVED, `the join token expired at ${expiry}; ${NEW_TOKEN}`);
    }
    await this.census?.ready();
    await this.importReceived();
    if (isRevoked(token.id, await this.hosts.statements()))
      return new Rejection(STATUS_REMOVED, unknown.message);
    if (await this.#isUnconfirmed(token.createdAtMs ?? 0))
      return new Rejection(STATUS_RETRY, UNCONFIRMED_TEXT, "unconfirmed");
    await this.tokens.remember(token);
    return token;
  }

  /** Returns the token if it readmits a host with its present keys. `cause` says why it cannot renew. */
  async #readmit(
    host: LockedOutHost,
    presented: RenewRequest["token"],
    cause: string,
  ): Promise<TokenRecord | Rejection> {
    const { record, isRemoved } = host;
    const rejection = isRemoved ? removed(record) : lockedOut(record, cause);
    if (presented === undefined || !this.#options.config.allow_join) return rejection;
    const token = await this.#authorize(presented);
    if (token instanceof Rejection) return withTokenProblem(rejection, token.message);
    if (isUsedUp(token, await this.hosts.list())) return withTokenProblem(rejection, USED_UP);
    const keys = readmissionOf(host, token, this.#options.nowMs());
    if (keys === null)
      return withTokenProblem(rejection, "the join token cannot readmit this host");
    if (keys === "same-keys") return token;
    // A host discards its keys after the next response, so it must not get that if its join would fail.
    const obstacle = isRestricted(record) ? await this.#obstacleTo(record, token, null) : null;
    if (obstacle !== null) return obstacle;
    if (!isRemoved && !token.isReusable) this.#formerKeyByToken.set(token.id, record.id);
    return new Rejection(STATUS_REPLACED, `${record.name} has to join with new keys`);
  }

  async #recertify(
    claimed: HostRecord,
    request: RenewRequest,
    sourceIp: string,
    validToMs: number,
  ): Promise<Renewal | RestrictedRenewal | Rejection> {
    if (await this.#isUnconfirmed(claimed.joinedAtMs))
      return new Rejection(STATUS_RETRY, UNCONFIRMED_TEXT, "unconfirmed");
    if (request.move !== undefined) await this.#adoptMove(claimed, request.move);
    const record = await this.#serially(() => this.#reinstate(claimed, request, validToMs));
    if (record instanceof Rejection) return record;
    if (request.boot === undefined) return await this.#responses.renewal(record);
    // The origin of an address that 0.3 has recorded is unknown, so it changes only with the host's own.
    const isObserved = record.addressedAtMs !== undefined || request.boot.isMoved;
    const isAssigned = record.isAssigned === true || (!isObserved && sourceIp !== ipOfHost(record));
    if (isAssigned) return await this.#boot({ ...record, isAssigned }, ipOfHost(record));
    return await this.#boot(record, sourceIp);
  }

  async #adoptMove({ id }: HostRecord, identity: string): Promise<void> {
    const record = await signedRecordOf(identity, this.directory);
    if (record?.id === id) await this.#serially(() => this.hosts.adopt([record]));
  }

  /** Returns whether a token or host from this time could have been revoked without a trace. */
  async #isUnconfirmed(sinceMs: number): Promise<boolean> {
    return unconfirmedTimes(await this.hosts.statements()).some((atMs) => sinceMs < atMs);
  }

  async #admit(
    admission: Admission,
    claim: rules.NameClaim,
    request: KeyRequests,
  ): Promise<JoinResponse | Rejection> {
    let record: HostRecord;
    try {
      record = await this.#createRecord(admission, request);
    } catch (error) {
      if (!(error instanceof PatinaError) || error.code !== "CERTIFICATE_INPUT") throw error;
      return new Rejection(400, error.message);
    }
    // A survey can take seconds, so it must not delay the joins of other hosts.
    let holder = this.#holderOf(record, await this.hosts.list());
    // A row does not show the holder's token, so a rejection based on it could be wrong.
    if (holder !== null && !("id" in holder)) {
      await this.census?.fetchRecords();
      holder = this.#holderOf(record, await this.hosts.list());
    }
    if (holder !== null && "id" in holder && rules.claimObstacle(claim, holder) === null)
      await this.census?.refresh(holder);
    const response = await this.#serially(() => this.#register(record, claim));
    if (response instanceof Rejection) return response;
    const isSuccessor = holder !== null || response.host.replaces !== undefined;
    return { ...response, ...(await this.#announce(response.host, { isSuccessor })) };
  }

  async #register(draft: HostRecord, claim: rules.NameClaim): Promise<JoinResponse | Rejection> {
    const list = await this.hosts.list();
    // A host whose first response was lost repeats the request with the same key and token.
    const earlier = list.hosts.find(({ id }) => id === draft.id);
    if (await this.hosts.isRemoved(draft.id)) return removed(earlier ?? draft);
    if (earlier?.tokenId === claim.id && earlier.global?.publicKey === draft.global?.publicKey) {
      const isMoved = earlier.addressedAtMs !== undefined && ipOfHost(earlier) !== ipOfHost(draft);
      const current = isMoved ? this.#addressed(earlier, ipOfHost(draft), list) : earlier;
      if (isMoved) await this.hosts.add(current);
      return await this.#responses.join(current);
    }
    const keys = this.removals.keysOf(draft);
    if (list.hosts.some((host) => this.removals.keysOf(host).some((key) => keys.includes(key)))) {
      return new Rejection(409, "another host has already joined with this key");
    }
    if (isUsedUp(claim, list)) return new Rejection(403, USED_UP);
    const holder = this.#holderOf(draft, list);
    const obstacle = await this.#obstacleTo(draft, claim, holder);
    if (obstacle !== null) return obstacle;
    const predecessor = holder !== null && "id" in holder ? holder : null;
    const record = this.#addressed(draft, ipOfHost(draft), list);
    if (predecessor !== null) {
      record.replaces = predecessor.id;
      record.joinedAtMs = Math.max(record.joinedAtMs, predecessor.joinedAtMs + 1);
    }
    await this.#responses.authoritiesOf(record.region);
    const formerKey = this.#formerKeyByToken.get(claim.id);
    if (formerKey !== undefined) await this.hosts.remove(formerKey);
    // This one durable write registers the host and uses up the token, before anything is sent.
    await (predecessor ? this.#replace(predecessor, record, list) : this.hosts.add(record));
    this.census?.expectStart(record.name);
    return await this.#responses.join(record);
  }

  /** Returns the other host that has a name. The row of a removed host does not count. */
  #holderOf({ id, name, tokenId }: HostRecord, list: HostList): HostRecord | rules.Holder | null {
    const recorded = activeHosts(list).findLast((host) => host.name === name);
    const ownKeys = [id, this.#formerKeyByToken.get(tokenId)];
    if (recorded !== undefined) return ownKeys.includes(recorded.id) ? null : recorded;
    const row = removedNames(list).has(name) ? undefined : this.census?.find(name);
    return row === undefined ? null : { name, region: row.region, tokenId: null };
  }

  /** In another region's cluster, a restricted host's first member makes the last check. */
  async #obstacleTo(
    host: HostRecord,
    claim: rules.NameClaim,
    holder: rules.Holder | null,
  ): Promise<Rejection | null> {
    const { config, nowMs, restrictedObstacle } = this.#options;
    const byName =
      holder === null
        ? rules.removalObstacle(claim, host.name, await this.removals.ofName(host.name, nowMs()))
        : (rules.claimObstacle(claim, holder) ??
          rules.graceObstacle(holder, this.census, config.name_grace_ms));
    if (byName !== null) return byName;
    const members = await this.#responses.membersFor(host);
    if (!isRestricted(host)) return versionObstacle(ipOfHost(host), members);
    if (members.length === 0) {
      const text = `no member has joined in the region ${host.region}; join an edge there first`;
      return new Rejection(STATUS_RETRY, text);
    }
    const text =
      (await this.isOwnCluster(host)) &&
      (await restrictedObstacle?.({ name: host.name, ip: ipOfHost(host) }));
    return text ? new Rejection(STATUS_RETRY, text) : null;
  }

  /**
   * Records a successor, and bans its predecessor's keys. The ban is short, so that take-overs leave no
   * files. Afterwards, members reject the predecessor by the successor's identity. An operator's removal of
   * the name needs an unbroken chain of successors, so the predecessor is then removed too.
   */
  async #replace(host: HostRecord, successor: HostRecord, list: HostList): Promise<void> {
    const { config, nowMs } = this.#options;
    const hasRemoval = removedNames(list).has(host.name);
    await (hasRemoval ? this.hosts.remove(host.id) : this.tokens.deleteIfSingleUse(host.tokenId));
    await this.hosts.add(successor);
    if (hasRemoval) return;
    await this.#ban(host, successor, nowMs() + BAN_PERIODS * config.name_grace_ms);
  }

  async #ban(host: HostRecord, successor: HostRecord, untilMs: number): Promise<void> {
    const ban = takeoverOf(host.name, this.removals.keysOf(host), successor.id, untilMs);
    await this.hosts.addStatements([ban], this.#options.nowMs());
  }

  /** Returns the record that a certificate identifies, which need not be stored. */
  async #recordOf(
    certificate: X509Certificate,
    request: RenewRequest,
  ): Promise<HostRecord | Rejection | null> {
    const certified = await certifiedRecordOf(certificate, this.directory);
    const stored = await this.hosts.find(pinOf(certificate.publicKey));
    if (stored === null) await this.census?.ready();
    return certified ?? stored ?? (await legacyRecordOf(certificate, request, this.directory));
  }

  /** Returns a host's current record, after storing it if necessary, unless its name has passed on. */
  async #reinstate(
    claimed: HostRecord,
    { boot }: RenewRequest,
    validToMs: number,
  ): Promise<HostRecord | Rejection> {
    const stored = await this.hosts.find(claimed.id);
    if (stored !== null && stored.addressedAtMs === claimed.addressedAtMs) return stored;
    const others = activeHosts(await this.hosts.list()).filter(({ id }) => id !== claimed.id);
    const namesake = stored ? undefined : others.findLast(({ name }) => name === claimed.name);
    // The time in a certificate without an identity is that of its last renewal.
    const joinedAtMs = claimed.addressedAtMs === undefined ? 0 : claimed.joinedAtMs;
    const isSuperseded = namesake !== undefined && namesake.joinedAtMs > joinedAtMs;
    if (!isSuperseded) await this.hosts.adopt([claimed]);
    const record = await this.hosts.find(claimed.id);
    if (record !== null && namesake !== undefined) await this.hosts.forget(namesake.id);
    if (record !== null) return record;
    // A host that is booting discards its keys. One that is running has to be locked out.
    if (namesake !== undefined && boot === undefined) await this.#ban(claimed, namesake, validToMs);
    const text = `another host has taken the name ${claimed.name}; run patina join again`;
    return new Rejection(STATUS_REPLACED, text);
  }

  /** Records that a host has booted at an address, if that is new or a later host has had it since. */
  async #boot(host: HostRecord, ip: string): Promise<Renewal | RestrictedRenewal | Rejection> {
    const formerIp = ipOfHost(host);
    if (ip !== formerIp) {
      await this.census?.refresh(host);
      const obstacle = rules.moveObstacle(host, this.census);
      if (obstacle !== null) return obstacle;
    }
    this.census?.expectStart(host.name);
    const record = await this.#serially(async () => {
      const list = await this.hosts.list();
      const isLatest = isOutboundOnly({ ip }) || addressedAtMsOf(host) >= latestAt(ip, list);
      if (ip === formerIp && isLatest) return host;
      const moved = this.#addressed(host, ip, list);
      await this.hosts.add(moved);
      return moved;
    });
    const details = ip === formerIp ? {} : { formerIp };
    const announced = record === host ? {} : await this.#announce(record, details);
    return { ...(await this.#responses.renewal(record)), ...announced };
  }

  /** Returns a copy of a record that is the newest at an IP address, whatever the signers' clocks. */
  #addressed(host: HostRecord, ip: string, list: HostList): HostRecord {
    const move = (one: HostRecord["cluster"]) => ({
      ...one,
      address: joinHostPort(ip, splitHostPort(one.address).port),
    });
    const earliestMs = Math.max(latestAt(ip, list), host.addressedAtMs ?? 0) + 1;
    const addressedAtMs = Math.max(this.#options.nowMs(), earliestMs);
    const global = host.global && move(host.global);
    return hostRecord.parse({ ...host, cluster: move(host.cluster), global, addressedAtMs });
  }

  /** Returns the arrival if the host has to announce it, because this signer cannot. */
  async #announce(
    host: HostRecord,
    details: Pick<Arrival, "formerIp" | "isSuccessor">,
  ): Promise<{ arrival?: Arrival }> {
    const { announce } = this.#options;
    const gossipPort = isRestricted(host) ? null : splitHostPort(host.cluster.address).port;
    const arrival = { name: host.name, id: host.id, ip: ipOfHost(host), gossipPort, ...details };
    if (isOutboundOnly(arrival) && details.isSuccessor !== true) return {};
    if (announce === undefined || !(await this.isOwnCluster(host))) return { arrival };
    return (await announce(arrival)) ? {} : { arrival };
  }

  /** Returns null unless the CA of the record's region has certified a host of the record's kind. */
  async #identify(
    record: HostRecord,
    certificate: X509Certificate,
  ): Promise<IdentifiedHost | null> {
    const authorities = certificatesOf(await this.#responses.authoritiesOf(record.region));
    const host = identifyHost(certificate, HOST_POLICIES.renewal, authorities);
    return host.ok && (host.value.role === "restricted") === isRestricted(record)
      ? host.value
      : null;
  }

  async #createRecord({ ip, ...admission }: Admission, request: KeyRequests): Promise<HostRecord> {
    const membershipOf = (key: KeyObject, port: number) => ({
      address: joinHostPort(ip, port),
      publicKey: key.export({ type: "spki", format: "der" }).toString("base64"),
    });
    const key = await keyOfSigningRequest(request.cluster.signingRequest);
    const isGlobal = admission.role === "edge" && (await this.directory.global()) !== null;
    const globalKey = isGlobal ? await keyOfSigningRequest(request.global.signingRequest) : null;
    return hostRecord.parse({
      ...admission,
      id: pinOf(key),
      joinedAtMs: this.#options.nowMs(),
      cluster: membershipOf(key, request.cluster.gossipPort),
      global: globalKey && membershipOf(globalKey, request.global.gossipPort),
    });
  }
}

/** Returns the address at which other hosts reach a signer. */
export function advertisedAddressOf({ addr, external_addr }: SignerConfig): string {
  return external_addr ?? addr;
}

/** Returns the latest time at which any recorded host got an IP address. */
function latestAt(ip: string, { hosts }: HostList): number {
  return hosts
    .filter((host) => ipOfHost(host) === ip)
    .reduce((latestMs, host) => Math.max(latestMs, addressedAtMsOf(host)), 0);
}

/**
 * A restricted host cannot choose its name, because it would get the grant of that name. The name depends on
 * the host's key and a secret, so that two signers that receive the same request choose the same one.
 */
function nameOf(token: TokenRecord, request: JoinRequest, secret: string): string {
  if (token.name !== null || !isRestricted(token)) return token.name ?? request.name;
  const suffix = createHmac("sha256", secret).update(request.cluster.signingRequest).digest("hex");
  return `${(token.pool ?? token.role).slice(0, 54)}-${suffix.slice(0, 8)}`;
}

function isUsedUp({ id, isReusable }: rules.NameClaim, { hosts }: HostList): boolean {
  return !isReusable && id !== null && hosts.some(({ tokenId }) => tokenId === id);
}

const NEW_TOKEN = "create one with patina join-token create";
const USED_UP = `the join token has already been used; ${NEW_TOKEN}`;
const READMISSIONS_MAX = 10_000;
/** Number of grace periods for which a ban lasts. The successor has normally started by then. */
const BAN_PERIODS = 10;
