/** Divides requests among destinations by weight. */
import { tagOf, type VersionSet } from "../pick/steering.ts";
import { headerKeyOf, type RuleRequest } from "./rule-request.ts";
import type { FixedResponse, SplitSetting } from "./rule-settings.ts";

/** One target of a weighted traffic split. An empty string keeps what the request already has. */
export interface Destination {
  readonly app: string;
  readonly service: string;
  readonly version: string;
  /** The versions that other destinations of the split have, if this one names none. */
  readonly excludedVersions: readonly string[];
  /** The versions on which a session with a sticky cookie may stay, if the split has several. */
  readonly sessionVersions?: VersionSet | undefined;
  /** The service's other version with the largest share, which replaces this one if it is unavailable. */
  readonly fallback?: Destination | undefined;
  /** Set if the edge responds itself, in which case the other fields have no meaning. */
  readonly respond?: FixedResponse | undefined;
}

/** An app's settings for sticky sessions. An empty string means that the setting is off. */
export interface SessionSettings {
  /** The cookie, or otherwise the issued header, that names a session's machine. */
  readonly cookie: string;
  /** The result of `headerKeyOf`. */
  readonly header: string;
  /** Returns whether an app has a sticky cookie and the cache. An empty `app` is the split's own. */
  hasCachedSessions(app: string): boolean;
}

type Share = Destination & { readonly share: number };

export class Split {
  /** The destinations' shares of the traffic add up to 1. */
  readonly destinations: readonly Share[];
  readonly #sticky: { readonly isCookie: boolean; readonly name: string } | "ip" | null;
  /** The destinations differ only in their versions. */
  readonly #isOneService: boolean;

  constructor({ to, sticky }: SplitSetting) {
    const total = to.reduce((sum, { weight = 1 }) => sum + weight, 0);
    const all = to.map(({ app = "", service = "", version = "", weight = 1, respond }) => {
      const siblings = version === "" ? to.filter((other) => (other.app ?? "") === app) : [];
      const excludedVersions = siblings.flatMap((other) => other.version ?? []);
      const share = { app, service, version, excludedVersions, share: weight / total };
      return respond === undefined ? share : { ...share, respond };
    });
    const live = all.filter(({ share }) => share > 0);
    const shares = sticky === undefined ? live.map((one) => withSessions(one, live)) : live;
    this.destinations = shares.map((one) => withFallback(one, shares));
    this.#isOneService = live.every((one) => isSameService(one, live[0] as Share));
    const [kind, name = ""] = sticky?.split(":") ?? [];
    const isCookie = kind === "cookie";
    if (kind === undefined) this.#sticky = null;
    else
      this.#sticky = kind === "ip" ? kind : { isCookie, name: isCookie ? name : headerKeyOf(name) };
  }

  /**
   * `random` is in the range [0, 1). A sticky client has the same position in that range on every edge, so it
   * stays with the first destination when that destination's weight grows.
   */
  choose(request: RuleRequest, random: number, sessions = NO_SESSIONS): Destination {
    const key = this.destinations.length === 1 ? null : this.#keyOf(request, sessions);
    let left = key === null ? random : tagOf(key) / 2 ** 30;
    for (const destination of this.destinations) {
      left -= destination.share;
      if (left < 0) return destination;
    }
    return this.destinations.at(-1) as Destination;
  }

  /** Returns whether the client's address decides the request's destination. */
  choosesByAddress(request: RuleRequest, sessions: SessionSettings): boolean {
    return this.destinations.length > 1 && this.#keyOf(request, sessions) === request.clientAddress;
  }

  /** Returns the string that keeps a client on one destination, or null for a random choice. */
  #keyOf(request: RuleRequest, sessions: SessionSettings): string | null {
    const { cookie, header } = sessions;
    const sticky = this.#sticky;
    if (sticky === "ip") return request.clientAddress;
    if (sticky !== null) {
      const key = sticky.isCookie ? request.cookie(sticky.name) : request.header(sticky.name)[0];
      return key || request.clientAddress;
    }
    const session = header === "" ? "" : request.header(header).join();
    if (session !== "") return session;
    // A sticky cookie names a machine, which implies a version but not an app or a service.
    if (!this.#isOneService) return cookie === "" ? null : request.clientAddress;
    // A cache hit reaches no machine, so it sets no cookie that could keep the client on its version.
    const { app } = this.destinations[0] as Share;
    return sessions.hasCachedSessions(app) ? request.clientAddress : null;
  }
}

/** Lets a session stay on any version that has a share, so that only a share of 0 moves it. */
function withSessions(destination: Share, all: readonly Share[]): Share {
  const peers = all.filter((other) => isSameService(other, destination));
  if (peers.length === 1) return destination;
  const named = peers.map(({ version }) => version);
  const rest = peers.find(({ version }) => version === "");
  const versions = rest?.excludedVersions.filter((one) => !named.includes(one)) ?? named;
  return { ...destination, sessionVersions: { isExcluding: rest !== undefined, versions } };
}

/**
 * Other apps and services are not fallbacks, because they can have other access rules and content. There is
 * only one fallback, because each runs all of a request's filters again.
 */
function withFallback(destination: Share, all: readonly Share[]): Share {
  const [fallback] = all
    .filter((other) => isSameService(other, destination) && other.version !== destination.version)
    .sort((one, other) => other.share - one.share);
  return fallback === undefined ? destination : { ...destination, fallback };
}

function isSameService(one: Destination, other: Destination): boolean {
  return one.app === other.app && one.service === other.service && one.respond === other.respond;
}

const NO_SESSIONS: SessionSettings = { cookie: "", header: "", hasCachedSessions: () => false };
