/**
 * Polls the other edges about a purge, and responds to their polls. It uses the cluster that contains all
 * edges. A confirmation is final, so lost or reordered messages do no harm.
 */
import { evictOldest } from "#base/bounded-map.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import type { EdgeConfirmation, PurgeId } from "../../../filters/cache/purge-messages.ts";
import { RequestChannel } from "../../request-channel.ts";
import { idText, POLL_TOPIC, type PurgeMessage } from "./confirmation-messages.ts";
import type { ListEdges } from "./edge-list.ts";

interface EdgeSurveyOptions {
  readonly self: { readonly id: string; readonly actorId: ActorId };
  readonly direct: DirectMessages;
  readonly listEdges: ListEdges;
  readonly hasApplied: (id: PurgeId) => boolean;
}

export class EdgeSurvey {
  readonly #options: EdgeSurveyOptions;
  /** The edges that have confirmed each recent purge, oldest purge first. */
  readonly #confirmedByPurge = new Map<string, Set<ActorId>>();
  readonly #channel: RequestChannel<PurgeMessage<"poll">, PurgeMessage<"applied">>;

  constructor(options: EdgeSurveyOptions) {
    this.#options = options;
    this.#channel = new RequestChannel(POLL_TOPIC, {
      direct: options.direct,
      serve: ({ id }) => (options.hasApplied(id) ? [{ kind: "applied", id }] : []),
      onResponse: ({ id }, sender) => this.#confirmedByPurge.get(idText(id))?.add(sender),
    });
  }

  /** Polls each edge that has not confirmed the purge, and returns the progress so far. */
  async poll(id: PurgeId): Promise<EdgeConfirmation[]> {
    const { self, listEdges, hasApplied } = this.#options;
    const others = (await listEdges()).filter((edge) => edge.id !== self.id);
    const confirmed = this.#confirmedByPurge.getOrInsert(idText(id), new Set());
    evictOldest(this.#confirmedByPurge, PURGES_MAX);
    const stateOf = (actorId: ActorId): EdgeConfirmation["state"] => {
      if (confirmed.has(actorId)) return "confirmed";
      return this.#channel.send(actorId, { kind: "poll", id }) ? "pending" : "down";
    };
    return [
      { node: self.id, state: hasApplied(id) ? "confirmed" : "pending" },
      ...others.map(({ id: node, actorId }) => ({ node, state: stateOf(actorId) })),
    ];
  }

  stop(): void {
    this.#channel.close();
  }
}

/** The edges are polled again about a purge that has been evicted. */
const PURGES_MAX = 1_024;
