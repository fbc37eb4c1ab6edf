/**
 * Polls the other edges about a purge, and responds to their polls. It uses the cluster that contains all
 * edges. A confirmation is final, so lost or reordered messages do no harm.
 */
import type { ActorId, DirectMessages } from "../../../../replica/types.ts";
import type { EdgeConfirmation, PurgeId } from "../../../filters/cache/purge-messages.ts";
import { decodeMessage, encodeMessage, idText, POLL_TOPIC } from "./confirmation-messages.ts";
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
  readonly stop: () => void;

  constructor(options: EdgeSurveyOptions) {
    const { direct, hasApplied } = (this.#options = options);
    this.stop = direct.listen(POLL_TOPIC, (sender, payload) => {
      const message = decodeMessage(payload);
      if (message?.kind === "applied") this.#confirmedByPurge.get(idText(message.id))?.add(sender);
      if (message?.kind === "poll" && hasApplied(message.id))
        direct.send(sender, POLL_TOPIC, encodeMessage({ kind: "applied", id: message.id }));
    });
  }

  /** Polls each edge that has not confirmed the purge, and returns the progress so far. */
  async poll(id: PurgeId): Promise<EdgeConfirmation[]> {
    const { self, direct, listEdges, hasApplied } = this.#options;
    const others = (await listEdges()).filter((edge) => edge.id !== self.id);
    const confirmed = this.#confirmedByPurge.getOrInsert(idText(id), new Set());
    for (const oldest of this.#confirmedByPurge.keys()) {
      if (this.#confirmedByPurge.size <= PURGES_MAX) break;
      this.#confirmedByPurge.delete(oldest);
    }
    const payload = encodeMessage({ kind: "poll", id });
    const stateOf = (actorId: ActorId): EdgeConfirmation["state"] => {
      if (confirmed.has(actorId)) return "confirmed";
      return direct.send(actorId, POLL_TOPIC, payload) ? "pending" : "down";
    };
    return [
      { node: self.id, state: hasApplied(id) ? "confirmed" : "pending" },
      ...others.map(({ id: node, actorId }) => ({ node, state: stateOf(actorId) })),
    ];
  }
}

/** The edges are polled again about a purge that has been evicted. */
const PURGES_MAX = 1_024;
