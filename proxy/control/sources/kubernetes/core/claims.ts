/**
 * Assigns addresses, hostnames and certificate names to Gateways and Ingresses, so that one namespace cannot
 * receive another's requests or replace its certificate.
 *
 * On one address, overlapping hostnames belong to one namespace, whatever the port. Edges choose certificates
 * by name only, so overlapping certificate names belong to one namespace on all addresses.
 *
 * Ingresses of several namespaces share a name only if the operator consents, in `shared_hosts` or with a
 * listener in the operator's namespace that admits them all.
 *
 * The holder of a name keeps it. Age alone would not do, because an old object can be edited to claim a name
 * that is in use. A restart restores the holders. If they were not saved, the Gateways' statuses and the
 * published apps identify most of them.
 */
import { findTlsSecret } from "./gateways.ts";
import { certificateNamesFor, coveringNames, covers } from "./hostnames.ts";
import {
  type ActiveListener,
  compareAge,
  compareText,
  type Fault,
  type Frontend,
  type FrontendRequest,
  type Listener,
  listenerKey,
  type Model,
  type Output,
  type Standing,
} from "./model.ts";
import { admits } from "./permissions.ts";

interface Claim {
  readonly frontend: Frontend;
  readonly listener: Listener;
  /** Only claims with the same scope can conflict. */
  readonly scope: string;
  readonly name: string;
  readonly standing: Standing;
  /** The namespaces whose listeners have admitted an Ingress. Their Gateways do not conflict with it. */
  readonly sponsors: readonly string[];
}

export class Claims {
  /** The `holdingKey` of each claim that the last run granted. Its format is stored. */
  held: ReadonlySet<string> = new Set();
  readonly #model: Model;
  /** The listeners of the Gateways in the operator's namespace. */
  #operatorClaims: readonly Claim[] = [];
  #addressById = new Map<string, string>();

  constructor(model: Model) {
    this.#model = model;
  }

  /** Reads all requests, and writes the frontends, the active listeners and the certificates. */
  assign(): void {
    const { requests: table, frontends, listeners } = this.#model;
    const requests = table
      .all()
      .map((request) => ({ ...request, id: request.frontend.id }))
      .sort(compareAge);
    const addressed = this.#assignAddresses(requests);
    const claims = addressed.flatMap(({ frontend, standings }) =>
      frontend.listeners.flatMap((listener, at) => {
        const { hostname: standing = "none", certificates = "none" } = standings[at] ?? {};
        const scope = frontend.address ?? "";
        const name = listener.hostname;
        const claim = { frontend, listener, scope, name, standing, certificates, sponsors: [] };
        return isValid(claim) || this.#reserves(claim) ? [claim] : [];
      }),
    );
    const { operatorNamespace } = this.#model.settings;
    this.#operatorClaims = claims.filter(
      ({ frontend }) => !frontend.isIngress && frontend.namespace === operatorNamespace,
    );
    const held = new Set<string>();
    const hosts = this.#settle(claims, coveringNames, held);
    const active = hosts.granted.filter(isValid);
    const certificateClaims = active.flatMap((claim) =>
      claim.listener.certificates.map((one) => ({
        ...claim,
        ...one,
        scope: CERTIFICATES,
        standing: claim.certificates,
      })),
    );
    const { premature = [], ready = [] } = Object.groupBy(
      certificateClaims,
      awaitsListener(hosts.granted),
    );
    const certificates = this.#settle(ready, certificateNamesFor, held);
    this.held = held;

    const conflicted = new Set(hosts.denied.map(({ listener }) => listener));
    const lost = Map.groupBy([...certificates.denied, ...premature], ({ listener }) => listener);
    const decide = (listener: Listener): Listener => {
      if (conflicted.has(listener) && !listener.isReservation)
        return { ...listener, rejection: conflictOver(listener) };
      const lostCertificates = lost.get(listener)?.map(({ name }) => name);
      return lostCertificates === undefined ? listener : { ...listener, lostCertificates };
    };
    frontends.replaceAll(
      new Map(
        addressed.map(({ frontend }) => [
          frontend.id,
          { ...frontend, listeners: frontend.listeners.map(decide) },
        ]),
      ),
    );
    const serving = active.filter(({ listener }) => !listener.isReservation);
    const closed = hosts.granted.filter(
      ({ frontend, listener }) =>
        listener.isClosed === true && (frontend.rejection ?? frontend.addressFault) === null,
    );
    listeners.replaceAll(
      new Map([...serving, ...closed].map(toActive).map((one) => [one.key, one])),
    );
    this.#storeCertificates(certificates.granted, new Map(requests.map(({ id }, at) => [id, at])));
  }

  /**
   * The choice among one name's Secrets must be the same after a restart, so it ignores the ranks.
   * Gateways come first, and then the oldest Ingress that has the name as its host, as in
   * ingress-nginx.
   */
  #storeCertificates(
    granted: readonly (Claim & { secret: string })[],
    ageById: ReadonlyMap<string, number>,
  ): void {
    const { outputs, inputs } = this.#model;
    const stored = new Map<string, Output>();
    const positionOf = ({ frontend, listener, name }: Claim): number => {
      const isNamed = listener.hostname === name && !listener.isReservation;
      return frontend.isIngress
        ? (ageById.get(frontend.id) ?? 0) + (isNamed ? 0 : ageById.size)
        : -1;
    };
    const ordered = granted.toSorted(
      (one, other) =>
        positionOf(one) - positionOf(other) || compareText(one.frontend.id, other.frontend.id),
    );
    for (const { name: id, secret } of ordered)
      stored.getOrInsert(id, {
        kind: "certificates",
        id,
        body: findTlsSecret(inputs, secret)?.data ?? {},
      });
    outputs.set("certificates", [...stored.values()]);
    this.#model.certifiedNames.replaceAll(new Map(stored.keys().map((name) => [name, true])));
  }

  /**
   * An invalid listener still claims its hostname, so that a typo does not pass it to another
   * namespace. Without a hostname it would overlap with everything, so it only keeps what it holds.
   */
  #reserves(claim: Claim): boolean {
    if (claim.scope === "" && this.#model.settings.addressPool.length > 0) return false;
    // An orphan's status is not updated, so a name that a conflicted listener won would be lost at a restart.
    if (claim.frontend.isOrphan && claim.standing === "none") return false;
    if (claim.frontend.isOrphan && claim.listener.rejection === null) return true;
    return claim.name !== "" || this.held.has(holdingKey(claim));
  }

  #assignAddresses(requests: readonly FrontendRequest[]): FrontendRequest[] {
    const [ingressAddress, ...pool] = this.#model.settings.addressPool;
    const free = new Set(pool);
    const assigned = new Map<string, string>();
    const gateways = requests.filter(({ frontend }) => !frontend.isIngress && !frontend.rejection);
    const preferences: ((request: FrontendRequest) => readonly (string | undefined)[])[] = [
      ({ frontend }) => [this.#addressById.get(frontend.id)],
      ({ reportedAddresses }) => reportedAddresses,
      ({ requestedAddresses }) => requestedAddresses,
      () => pool,
    ];
    for (const candidatesOf of preferences) {
      for (const request of gateways.filter(({ frontend }) => !assigned.has(frontend.id))) {
        const address = candidatesOf(request).find(
          (one) => free.has(one ?? "") && request.requestedAddresses.every((ip) => ip === one),
        );
        if (address === undefined) continue;
        free.delete(address);
        assigned.set(request.frontend.id, address);
      }
    }
    this.#addressById = assigned;
    const shared = sharedAddresses(this.#model);
    return requests.map((request) => {
      const { frontend, requestedAddresses: requested } = request;
      const address = (frontend.isIngress ? ingressAddress : assigned.get(frontend.id)) ?? null;
      const isUsable =
        ingressAddress === undefined
          ? requested.every((ip) => shared.includes(ip))
          : address !== null;
      const addressFault = isUsable ? null : requested.length > 0 ? NOT_USABLE : NOT_ASSIGNED;
      return { ...request, frontend: { ...frontend, address, addressFault } };
    });
  }

  /** Arbitrates, and adds the `holdingKey` of each granted claim to `held`. */
  #settle<Item extends Claim>(
    claims: readonly Item[],
    coveringOf: (name: string) => readonly string[],
    held: Set<string>,
  ): { granted: Item[]; denied: Item[] } {
    let result = this.#arbitrate(claims, coveringOf, this.held);
    const keysOf = ({ granted }: typeof result): string[] => granted.map(holdingKey);
    // A new listener does not conflict with its namespace's guests, but as a holder it may evict them.
    if (
      result.granted.some((claim) => !claim.frontend.isIngress && !this.held.has(holdingKey(claim)))
    )
      result = this.#arbitrate(claims, coveringOf, new Set(keysOf(result)));
    for (const key of keysOf(result)) held.add(key);
    return result;
  }

  /** `claims` must be ordered by age. `coveringOf` returns a name and the patterns that cover it. */
  #arbitrate<Item extends Claim>(
    claims: readonly Item[],
    coveringOf: (name: string) => readonly string[],
    held: ReadonlySet<string>,
  ): { granted: Item[]; denied: Item[] } {
    const rankOf = (claim: Claim): number => {
      const standing = held.has(holdingKey(claim)) ? 0 : RANKS[claim.standing];
      // An Ingress can depend on a Gateway's listener that admits its namespace.
      return standing * 2 + Number(claim.frontend.isIngress);
    };
    const ranked = claims.map((claim) => ({ claim, rank: rankOf(claim) }));
    const holdersAt = new Map<string, Map<string, Claim>>();
    const holdersBelow = new Map<string, Map<string, Claim>>();
    const result = { granted: [] as Item[], denied: [] as Item[] };
    for (const { claim } of ranked.sort((one, other) => one.rank - other.rank)) {
      const { namespace, isIngress, id } = claim.frontend;
      const [own = "", ...wider] = coveringOf(claim.name).map((name) => `${claim.scope} ${name}`);
      const rivalsIn = (holders: Map<string, Claim> | undefined): Claim[] =>
        [...(holders?.values() ?? [])].filter(
          (holder) =>
            holder.frontend.namespace !== namespace &&
            (isIngress ? !this.#mayShare(claim, holder) : !holder.sponsors.includes(namespace)),
        );
      const above = [own, ...wider]
        .flatMap((key) => rivalsIn(holdersAt.get(key)))
        .filter((holder) => !isFallback(holder) || claim.name === "");
      const hosts = isIngress ? above.map(({ frontend }) => frontend.namespace) : [];
      const sponsors = [...claim.sponsors, ...hosts];
      const below = isFallback(claim) ? [] : rivalsIn(holdersBelow.get(own));
      const isGranted =
        above.every((holder) => this.#isGuest(claim, holder) || this.#adopts(claim, holder)) &&
        below.every(
          (holder) =>
            (!holder.frontend.isIngress && sponsors.includes(holder.frontend.namespace)) ||
            this.#adopts(claim, holder),
        );
      const holder = { ...claim, sponsors };
      result[isGranted ? "granted" : "denied"].push(holder);
      if (!isGranted) continue;
      // The Ingresses of one namespace are interchangeable as holders, which keeps the maps small.
      const key = isIngress
        ? `${namespace} ${sponsors.join()}`
        : listenerKey(id, claim.listener.name);
      holdersAt.getOrInsertComputed(own, () => new Map()).set(key, holder);
      for (const name of wider)
        holdersBelow.getOrInsertComputed(name, () => new Map()).set(key, holder);
    }
    return result;
  }

  /** Returns whether the operator lets two Ingresses both use the narrower of their overlapping names. */
  #mayShare(one: Claim, other: Claim): boolean {
    if (!other.frontend.isIngress) return false;
    const name = covers(one.name, other.name) ? other.name : one.name;
    const { sharedHosts } = this.#model.settings;
    const listed = (name === "" ? ["_"] : coveringNames(name)).flatMap(
      (key) => sharedHosts.get(key) ?? [],
    );
    const both = [one.frontend, other.frontend];
    if (listed.includes("*") || both.every(({ namespace }) => listed.includes(namespace)))
      return true;
    return this.#operatorClaims.some(
      (host) =>
        covers(host.name, name) &&
        host.frontend.address === one.frontend.address &&
        both.every((frontend) => this.#isGuest({ ...host, frontend }, host)),
    );
  }

  /**
   * A listener in the operator's namespace makes guests of the earlier Ingresses that it admits.
   * Otherwise, any Ingress would keep a shared Gateway from being added or recreated.
   */
  #adopts(claim: Claim, holder: Claim): boolean {
    if (claim.frontend.namespace !== this.#model.settings.operatorNamespace) return false;
    return covers(claim.name, holder.name) && this.#isGuest(holder, claim);
  }

  /** An Ingress may use the hostnames of a listener that would accept an HTTPRoute from its namespace. */
  #isGuest({ frontend: guest, scope }: Claim, { frontend, listener }: Claim): boolean {
    // A guest's certificate would replace the listener's for every route on that hostname.
    if (scope === CERTIFICATES) return false;
    if (!guest.isIngress || !listener.kinds.includes("HTTPRoute")) return false;
    const host = { owner: frontend.namespace, allowed: listener.allowed };
    return admits(this.#model, host, guest.namespace);
  }
}

/** Returns the addresses of the frontends that have none from the pool. */
export function sharedAddresses({ settings, inputs }: Model): readonly string[] {
  if (settings.service === undefined) return settings.addresses;
  const entries = inputs.Service.get(settings.service)?.status?.loadBalancer?.ingress ?? [];
  const addresses = entries.flatMap(({ ip, hostname }) => ip ?? hostname ?? []);
  return addresses.length === 0 ? settings.addresses : addresses;
}

function isValid({ frontend, listener }: Claim): boolean {
  return (frontend.rejection ?? frontend.addressFault ?? listener.rejection) === null;
}

/**
 * Returns a function that classifies certificate claims. A guest's claim is premature while the HTTPS
 * listener that admits it cannot claim its own certificate. The guest's would otherwise be served for
 * every route on that hostname.
 */
function awaitsListener(holders: readonly Claim[]): (claim: Claim) => "premature" | "ready" {
  const broken = new Set(
    holders
      .filter(({ frontend, listener }) => !frontend.isIngress && listener.scheme === "https")
      .filter((holder) => !isValid(holder) || holder.listener.secretFault !== null)
      .map(({ frontend, name }) => `${frontend.namespace} ${name}`),
  );
  return ({ sponsors, name }) =>
    sponsors.some((sponsor) => coveringNames(name).some((one) => broken.has(`${sponsor} ${one}`)))
      ? "premature"
      : "ready";
}

function holdingKey({ scope, name, frontend }: Claim): string {
  return `${scope} ${name} ${frontend.namespace} ${frontend.isIngress}`;
}

/** An Ingress without a host receives only the requests for hostnames that have no other holder. */
function isFallback({ frontend, name }: Claim): boolean {
  return frontend.isIngress && name === "";
}

function toActive({ frontend, listener, sponsors }: Claim): ActiveListener {
  const { id, address, isIngress, namespace } = frontend;
  const { name, hostname, scheme, rejection, secretFault } = listener;
  // Other controllers serve an Ingress whose Secret is missing, and cert-manager's users rely on that.
  const isServing = isIngress || (rejection ?? secretFault) === null;
  const key = listenerKey(id, name);
  const isGuest = isIngress && sponsors.length > 0;
  return { key, hostname, scheme, address, isIngress, namespace, isGuest, isServing };
}

function conflictOver({ hostname }: Listener): Fault {
  const subject = hostname === "" ? "A listener or rule without a hostname" : hostname;
  const message = `${subject} overlaps with a hostname that another namespace holds on this address`;
  return { reason: "HostnameConflict", message };
}

const CERTIFICATES = "certificates";
const RANKS = { current: 1, outdated: 2, reported: 3, hostless: 4, none: 5 };
const NOT_USABLE = {
  reason: "AddressNotUsable",
  message: "The edges do not have the requested addresses, or another Gateway uses them",
};
const NOT_ASSIGNED = {
  reason: "AddressNotAssigned",
  message: "All of sources.kubernetes.address_pool is in use",
};
