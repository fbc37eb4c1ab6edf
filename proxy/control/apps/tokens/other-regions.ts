/**
 * Checks an app token's new hostname or app against the other regions. With a cluster per region, a
 * host's database has only its own region's rows, and these take priority over the global ones on the
 * region's edges. A new row could therefore capture another app's hostname, or replace the operator's
 * settings. Only edges have the global rows and `proxy.app_defaults`, so a worker host queries one by direct
 * message.
 */
import { randomUUID } from "node:crypto";
import { z } from "zod";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import type { QueryEdge } from "../../../table-builder/edge-query.ts";
import { pollUntil } from "../../polling.ts";
import { evenPauses, RequestChannel } from "../../request-channel.ts";
import { jsonTopic } from "../../request-topic.ts";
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
  readonly queryEdge: QueryEdge;
  readonly log: Logger;
}

/** `single` means that the platform is one cluster, and `unsure` that no edge could check the claim. */
type Verdict = Response["verdict"];
type Response = z.infer<typeof responseSchema>;

export class OtherRegions {
  readonly #options: OtherRegionsOptions;
  readonly #channel: RequestChannel<z.infer<typeof requestSchema>, Response>;
  readonly #unchecked = new Repeats();
  /** Whether the last edge that responded belongs to no global cluster. */
  #isSingle = false;
  readonly #hasDefaultByNames = new Map<string, boolean>();

  constructor(options: OtherRegionsOptions) {
    this.#options = options;
    this.#channel = new RequestChannel(TOPIC, {
      direct: options.direct,
      serve: async ({ id, ...claim }) =>
        options.role === "worker" ? [] : [{ id, verdict: await this.#check(claim) }],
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

  /**
   * Returns whether a worker host's edges have a default for one of these settings. While no edge responds, the
   * last response applies, or false if there is none.
   */
  async hasEdgeDefault(names: readonly string[]): Promise<boolean> {
    if (this.#options.role !== "worker") return false;
    const edges = (await this.#options.listEdges()).map(({ actorId }) => actorId);
    if (edges.length === 0) return false;
    const request = { id: randomUUID(), app: "", hostname: "", rules: names };
    const isFinal = (): boolean => true;
    const response = await this.#channel.call(edges, request, { pausesMs: PAUSES_MS, isFinal });
    if (response) this.#hasDefaultByNames.set(names.join(), response.verdict === "taken");
    return this.#hasDefaultByNames.get(names.join()) ?? false;
  }

  close(): void {
    this.#channel.close();
  }

  /** Checks a claim against this edge's routing table. Never rejects. */
  async #check(claim: Claim): Promise<Verdict> {
    const { role, queryEdge, log } = this.#options;
    if (claim.rules?.some((name) => this.#options.defaultNames.includes(name))) return "taken";
    if (role === "single") return "single";
    if (claim.rules !== undefined) return "free";
    try {
      const found = await queryEdge({ kind: "globalClaims", ...claim });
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
    const { listEdges, isCatchingUp, log } = this.#options;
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
    const isFinal = ({ verdict }: Response): boolean => {
      if (claim.rules === undefined) this.#isSingle = verdict === "single";
      return verdict !== "unsure";
    };
    const edges = all.map(({ actorId }) => actorId);
    const request = { id: randomUUID(), ...claim };
    const response = await this.#channel.call(edges, request, { pausesMs: PAUSES_MS, isFinal });
    return response?.verdict ?? "unsure";
  }
}

const requestSchema = z.object({
  id: z.string(),
  app: z.string(),
  hostname: z.string(),
  rules: z.array(z.string()).readonly().optional(),
});
const responseSchema = z.object({
  id: z.string(),
  verdict: z.enum(["free", "taken", "single", "unsure"]),
});
const TOPIC = jsonTopic("claims", requestSchema, responseSchema);
/** Longer than a round trip within a region. All attempts together take one second. */
const PAUSES_MS = evenPauses(10, 100);
const POLL_BACKOFF = { firstMs: 20, maxMs: 200 };
/** Time for which a write waits until an edge can check it. */
const WAIT_MS = 5_000;
