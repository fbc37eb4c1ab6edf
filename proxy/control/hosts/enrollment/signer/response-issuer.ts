/** Builds a signer's responses from a host's record, the only source of its certificates' contents. */
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { certifyKey } from "#replica/driver/certificates/certificates.ts";
import type { SignerConfig } from "#proxy/config/enrollment-sections.ts";
import { MEMBERS_MAX } from "#proxy/config/uplink-section.ts";
import type { CaDirectory, ClusterAuthorities } from "./ca-directory.ts";
import { sample, type Census } from "./census.ts";
import { ipOfHost } from "./certified-record.ts";
import { signIdentity } from "../host-identity.ts";
import { activeHosts, type HostRegistry } from "./host-registry.ts";
import { GLOBAL } from "./member-client.ts";
import {
  hostUriOf,
  HOSTS_MAX,
  isRestricted,
  publicKeyOf,
  type Credentials,
  type GossipSettings,
  type HostRecord,
  type JoinGrant,
  type JoinResponse,
  type Renewal,
  type RestrictedRenewal,
} from "../protocol.ts";
import type { RemovalIssuer } from "./removal-issuer.ts";
import { issueRestrictedCertificate } from "./restricted-certificate.ts";

export interface IssuerOptions {
  readonly config: SignerConfig;
  /** The signing host's own region and clusters, whose settings new members inherit. */
  readonly own: {
    readonly region: string;
    readonly gossip: GossipSettings | null;
    readonly globalGossip: GossipSettings | null;
    readonly relayMode?: JoinGrant["relayMode"];
    /** The current values of `NEW_CLUSTER_KEYS`, which replace the ones that `patina init` has stored. */
    readonly inherited?: JoinGrant["inherited"];
    /** The current `[acme]` keys, which replace the ones that `patina init` has stored. */
    readonly acme?: Record<string, unknown> | undefined;
  };
  /** Returns the wall-clock time in milliseconds. */
  readonly nowMs: () => number;
}

interface Signer {
  readonly directory: CaDirectory;
  readonly hosts: HostRegistry;
  readonly removals: RemovalIssuer;
  readonly census: Census | null;
  readonly addresses: string[];
  isOwnCluster(host: HostRecord): Promise<boolean>;
}

export class ResponseIssuer {
  readonly #signer: Signer;
  readonly #options: IssuerOptions;

  constructor(signer: Signer, options: IssuerOptions) {
    this.#signer = signer;
    this.#options = options;
  }

  async join(host: HostRecord): Promise<JoinResponse> {
    const defaults = await this.#signer.directory.secureDefaults();
    const acme = host.role === "edge" ? (this.#options.own.acme ?? defaults?.acme) : undefined;
    const secure = defaults && { secure: { acme: acme ?? {} } };
    const { relayMode } = this.#options.own;
    const stored = await this.#signer.directory.inheritedKeys();
    const inherited = { ...stored, ...this.#options.own.inherited };
    const common = { ...secure, ...(relayMode && { relayMode }), inherited };
    if (isRestricted(host)) return { ...(await this.#issueRestricted(host)), host, ...common };
    return { ...(await this.#grant(host)), ...common };
  }

  async renewal(host: HostRecord): Promise<Renewal | RestrictedRenewal> {
    return await (isRestricted(host) ? this.#issueRestricted(host) : this.#issue(host));
  }

  async #grant(host: HostRecord): Promise<JoinGrant> {
    const { directory, census } = this.#signer;
    const { own } = this.#options;
    const renewal = await this.#issue(host);
    const ownGossip = (await this.#signer.isOwnCluster(host)) ? own.gossip : null;
    const settings = ownGossip ?? census?.gossipOf(host.region) ?? null;
    const globalSettings = own.globalGossip ?? census?.gossipOf(GLOBAL) ?? null;
    return {
      ...renewal,
      host,
      gossip: withBootstrap(settings, await this.#lasting(renewal.members, host.region, host)),
      globalGossip:
        host.global &&
        withBootstrap(globalSettings, await this.#lasting(renewal.globalMembers, GLOBAL, host)),
      secrets: host.role === "edge" ? await directory.edgeSecrets() : {},
      edgePublicKey: await directory.edgePublicKey(),
    };
  }

  /**
   * Omits the ephemeral members that are down, if any member is up. They may never return, and a bootstrap
   * entry that the new host cannot reach keeps tombstone collection from starting.
   */
  async #lasting(members: string[], cluster: string, host: HostRecord): Promise<string[]> {
    const live = (await this.#liveIn(cluster, host)).map(({ address }) => address);
    if (live.length === 0) return members;
    const { census } = this.#signer;
    // The last survey can predate both a new member's startup and the failure of those that it found up.
    // A member can also start and expire between two surveys, and would still count as starting.
    // Starting members are therefore omitted if the new host can contact the signer's own replica.
    const hasOwnHost =
      this.#options.own.gossip?.bootstrap.some((one) => live.includes(one)) === true;
    const mayBeUp = (name: string): boolean =>
      (!hasOwnHost && census?.isStarting(name) === true) || census?.find(name)?.isUp === true;
    const expected = (await this.#othersThan(host))
      .filter(({ name, expireAfterMs }) => expireAfterMs === undefined || mayBeUp(name))
      .map((one) => (cluster === GLOBAL ? one.global : one.cluster)?.address);
    return members.filter((address) => live.includes(address) || expected.includes(address));
  }

  /** Returns the other members of a host's cluster. Live ones, its own region's and edges come first. */
  async membersFor(host: HostRecord): Promise<string[]> {
    const isPerRegion = (await this.#signer.directory.global()) !== null;
    const recorded = (await this.#othersThan(host))
      .filter((one) => !isRestricted(one) && (!isPerRegion || one.region === host.region))
      .map(({ region, role, cluster }) => ({ region, kind: role, address: cluster.address }));
    const rankOf = ({ region, kind }: { region: string; kind: string }): number =>
      isRestricted(host) ? 2 * Number(region !== host.region) + Number(kind !== "edge") : 0;
    const groups: { region: string; kind: string; address: string }[][] = [
      await this.#liveIn(host.region, host),
      likelyAmong(recorded),
    ];
    const ranked = groups.flatMap((group) => group.toSorted((a, b) => rankOf(a) - rankOf(b)));
    return [...new Set(ranked.map(({ address }) => address))].slice(0, MEMBERS_MAX);
  }

  async authoritiesOf(region: string): Promise<ClusterAuthorities> {
    const { directory } = this.#signer;
    const authorities = await directory.ofRegion(region);
    if (authorities !== null) return authorities;
    const text = `${directory.path} has no CA for the region ${region}`;
    throw new PatinaError("SIGNER_STATE", `${text}; copy it from another signing host`);
  }

  async #edgesFor(host: HostRecord): Promise<string[]> {
    if (host.global === null) return [];
    const recorded = (await this.#othersThan(host)).flatMap(({ global }) => global ?? []);
    const edges = [...(await this.#liveIn(GLOBAL, host)), ...likelyAmong(recorded)];
    return [...new Set(edges.map(({ address }) => address))].slice(0, MEMBERS_MAX);
  }

  async #othersThan({ name }: HostRecord): Promise<HostRecord[]> {
    return activeHosts(await this.#signer.hosts.list()).filter((host) => host.name !== name);
  }

  /** Returns the live members in random order. A removed one can still be reported as up for a moment. */
  async #liveIn(cluster: string, host: HostRecord) {
    const live = this.#signer.census?.liveMembers(cluster) ?? [];
    const list = await this.#signer.hosts.list();
    const active = new Set(activeHosts(list).map(({ name }) => name));
    const removed = new Set(list.hosts.map(({ name }) => name)).difference(active);
    const others = live.filter(({ name }) => name !== host.name && !removed.has(name));
    return sample(others, others.length);
  }

  async #issueRestricted(host: HostRecord): Promise<RestrictedRenewal> {
    const { name, region, pool = null } = host;
    const authorities = await this.authoritiesOf(region);
    const identity = { name, region, pool, ip: ipOfHost(host) };
    const key = publicKeyOf(host.cluster);
    const terms = this.#termsOf(host, authorities);
    return {
      authorities: bundleOf(authorities),
      client: await issueRestrictedCertificate(authorities.current, key, identity, terms),
      signers: this.#signer.addresses,
      members: await this.membersFor(host),
    };
  }

  async #issue(host: HostRecord): Promise<Renewal> {
    const { directory, removals, addresses } = this.#signer;
    const regional = await this.authoritiesOf(host.region);
    const global = await directory.global();
    return {
      cluster: await this.#certify(host, host.cluster, regional),
      global: host.global && global && (await this.#certify(host, host.global, global)),
      signers: addresses,
      // The host receives any further ones from its peers.
      removals: (await removals.issue(host.region, this.#options.nowMs(), host)).slice(-HOSTS_MAX),
      members: await this.membersFor(host),
      globalMembers: await this.#edgesFor(host),
    };
  }

  async #certify(
    host: HostRecord,
    membership: HostRecord["cluster"],
    authorities: ClusterAuthorities,
  ): Promise<Credentials> {
    const { current } = authorities;
    const key = publicKeyOf(membership);
    const terms = this.#termsOf(host, authorities);
    const identity = { type: "url", value: hostUriOf(host) } as const;
    const ip = { type: "ip", value: splitHostPort(membership.address).host } as const;
    return {
      authorities: bundleOf(authorities),
      server: await certifyKey(current, key, { ...terms, usage: "server", names: [ip, identity] }),
      client: await certifyKey(current, key, { ...terms, usage: "client", names: [identity] }),
    };
  }

  #termsOf(host: HostRecord, { current }: ClusterAuthorities) {
    const { config, nowMs } = this.#options;
    const comment = signIdentity(host, current.keyPem);
    return { nowMs: nowMs(), validityDays: config.certificate_days, comment };
  }
}

function bundleOf({ trusted }: ClusterAuthorities): string {
  return trusted.map(({ certificatePem }) => `${certificatePem.trim()}\n`).join("");
}

/** Starts with the first member and the newest ones, which are the most likely to be running. */
function likelyAmong<T>(members: readonly T[]): T[] {
  return [...members.slice(0, 1), ...members.slice(-3), ...sample(members, members.length)];
}

function withBootstrap(own: GossipSettings | null, members: readonly string[]): GossipSettings {
  const bootstrap = [...(own?.bootstrap ?? []), ...members.slice(0, BOOTSTRAP_MEMBERS)];
  return { ...own, bootstrap: [...new Set(bootstrap)] };
}

const BOOTSTRAP_MEMBERS = 4;
