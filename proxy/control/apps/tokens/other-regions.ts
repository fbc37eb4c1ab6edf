/**
 * Checks an app token's new hostname or app against the other regions. With a cluster per region, a
 * host's database has only its own region's rows, and these take priority over the global ones on the
 * region's edges. A new row could therefore capture another app's hostname, or replace the operator's
 * settings. Only edges have the global rows and `proxy.app_defaults`, so a worker host queries one by direct
 * message.
 */
import { randomUUID } from "node:crypto";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { ActorId, DirectMessages } from "../../../../replica/types.ts";
import type { EdgeQuery, GlobalClaims } from "../../../table-builder/edge-query.ts";
import { evenPauses, pollUntil, resendQuery } from "../../edge-queries.ts";
import { APP_TOKEN_SETTINGS } from "./app-limits.ts";

/** A hostname that `app` is about to get or, if `hostname` is empty, the app's first row. */
export interface Claim {
  readonly app: string;
  readonly hostname: string;
  /** Access rules that the app is about to set. If present, only the edges' defaults are checked. */
  readonly rules?: readonly string[] | undefined;
  /** True if an app on another host may claim the same hostname, so that an isolated host must not accept it. */
  readonly isContested?: boolean;
}

export interface OtherRegionsOptions {
  /** An edge with `[global]` is `regional`, and any other edge is `single`. */
  readonly role: "worker" | "single" | "regional";
  /** The names of the settings in this host's `proxy.app_defaults`. */
  readonly defaultNames: readonly string[];
  /** Returns whether this host may still lack the rows of the cluster's edges. */
  readonly isCatchingUp: () => boolean;
  readonly direct: DirectMessages;
  readonly listEdges: () => Promise<readonly { readonly actorId: ActorId }[]>;
  readonly queryEdge: (query: EdgeQuery) => Promise<unknown>;
  readonly log: Logger;
}

/** `single` means that the platform is one cluster, and `unsure` that no edge could check the claim. */
type Verdict = "free" | "taken" | "single" | "unsure";

export class OtherRegions {
  readonly #options: OtherRegionsOptions;
  /** Receives the verdicts for each open query. The API's concurrency limits bound their number. */
  readonly #receiverById = new Map<string, (verdict: Verdict) => void>();
  readonly #stopListening: () => void;
  readonly #unchecked = new Repeats();
  /** Whether the last edge that responded belongs to no global cluster. */
  #isSingle = false;

  constructor(options: OtherRegionsOptions) {
    this.#options = options;
    this.#stopListening = options.direct.listen(TOPIC, (sender, payload) => {
      const { id, app, hostname, rules, verdict } =
        parseObject(Buffer.from(payload).toString()) ?? {};
      if (typeof id !== "string") return;
      const names = Array.isArray(rules) ? rules.map(String) : undefined;
      const known = VERDICTS.find((one) => one === verdict);
      if (known !== undefined) this.#receiverById.get(id)?.(known);
      else if (typeof app === "string" && typeof hostname === "string" && options.role !== "worker")
        void this.#check({ app, hostname, rules: names }).then((one) =>
          this.#send(sender, { id, verdict: one }),
        );
    });
  }

  /**
   * Returns whether the claim conflicts with another region's rows or an edge's defaults. Rejects with
   * `TOKEN_UNVERIFIED` if that is possible and no edge checks the claim in time. It waits because a host
   * that has just started accepts requests before it has found the edges.
   */
  async isTaken({ isContested = false, ...claim }: Claim): Promise<boolean> {
    const isWorker = this.#options.role === "worker";
    const deadlineMs = performance.now() + WAIT_MS;
    return await pollUntil(POLL_BACKOFF, async () => {
      const verdict = await (isWorker ? this.#queryEdges(claim) : this.#check(claim));
      if (verdict !== "unsure") return verdict === "taken";
      if (this.#isSingle && claim.rules === undefined && !isContested) return false;
      if (performance.now() < deadlineMs) return undefined;
      const text =
        "no edge could check this write against the other regions and its own defaults; retry shortly";
      throw new PatinaError("TOKEN_UNVERIFIED", text);
    });
  }

  close(): void {
    this.#stopListening();
  }

  /** Checks a claim against this edge's routing table. Never rejects. */
  async #check(claim: Claim): Promise<Verdict> {
    const { role, queryEdge, log } = this.#options;
    if (claim.rules?.some((name) => this.#options.defaultNames.includes(name))) return "taken";
    if (role === "single") return "single";
    if (claim.rules !== undefined) return "free";
    try {
      const found = (await queryEdge({ kind: "globalClaims", ...claim })) as GlobalClaims | null;
      if (found === null) return "unsure";
      const isTaken =
        claim.hostname === ""
          ? found.settingNames.some((name) => !APP_TOKEN_SETTINGS.has(name))
          : found.hostnameApp !== null && found.hostnameApp !== claim.app;
      return isTaken ? "taken" : "free";
    } catch (error) {
      log.debug?.("poll-unanswered", errorText(error));
      return "unsure";
    }
  }

  /** Queries one live edge after another, until one has a verdict or the time is up. */
  async #queryEdges(claim: Claim): Promise<Verdict> {
    const { direct, listEdges, isCatchingUp, log } = this.#options;
    const all = await listEdges();
    // Apps can be published before the cluster's first edge exists.
    if (all.length === 0 && !isCatchingUp()) {
      const text =
        `the cluster has no edge, so a write by a token of the app ${claim.app} was not checked against` +
        " other regions or proxy.app_defaults; review the app before you add an edge";
      const times = this.#unchecked.count(performance.now());
      if (times > 0) log.warn?.("token-write-unchecked", text, { app: claim.app, times });
      return "free";
    }
    const members = new Set(direct.members());
    const edges = all.filter(({ actorId }) => members.has(actorId));
    if (edges.length === 0) return "unsure";
    const id = randomUUID();
    const { promise: response, resolve } = Promise.withResolvers<Verdict>();
    this.#receiverById.set(id, (verdict) => {
      if (claim.rules === undefined) this.#isSingle = verdict === "single";
      if (verdict !== "unsure") resolve(verdict);
    });
    const first = Math.floor(Math.random() * edges.length);
    const send = (attempt: number): boolean => {
      const edge = edges[(first + attempt) % edges.length];
      if (edge !== undefined) this.#send(edge.actorId, { id, ...claim });
      return edge !== undefined;
    };
    try {
      return (await resendQuery({ pausesMs: PAUSES_MS, send, response })) ?? "unsure";
    } finally {
      this.#receiverById.delete(id);
    }
  }

  #send(target: ActorId, message: object): void {
    this.#options.direct.send(target, TOPIC, Buffer.from(JSON.stringify(message)));
  }
}

/** A query is the JSON object `{id, app, hostname, rules}`, and its response is `{id, verdict}`. */
const TOPIC = "claims";
const VERDICTS: readonly Verdict[] = ["free", "taken", "single", "unsure"];
/** Longer than a round trip within a region. All attempts together take one second. */
const PAUSES_MS = evenPauses(10, 100);
const POLL_BACKOFF = { firstMs: 20, maxMs: 200 };
/** Time for which a write waits until an edge can check it. */
const WAIT_MS = 5_000;
