/**
 * Finds the live members that lack a feature, such as grants. A member that has it responds to a direct message,
 * and earlier releases ignore it. The result is not stored, because an edge can be rolled back.
 */
import { sharedResult } from "#base/shared-result.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { RequestChannel } from "../../request-channel.ts";
import { pingTopic } from "../../request-topic.ts";

interface EdgePollOptions {
  readonly direct: DirectMessages;
  readonly topic: "grants" | "outbound-only";
  /** Whether this member has the feature. */
  readonly isSupported: boolean;
  readonly listEdges: () => Promise<readonly { readonly id: string; readonly actorId: ActorId }[]>;
}

export class EdgePoll {
  /** Returns the names of the live edges that do not respond. Concurrent calls share one poll. */
  readonly unconfirmed = sharedResult(0, () => this.#poll());
  readonly #options: EdgePollOptions;
  readonly #channel: RequestChannel<object, object>;

  constructor(options: EdgePollOptions) {
    const { direct, topic, isSupported } = (this.#options = options);
    const serve = () => (isSupported ? [{}] : []);
    this.#channel = new RequestChannel(pingTopic(topic), { direct, serve });
  }

  stop(): void {
    this.#channel.close();
  }

  async #poll(): Promise<string[]> {
    const { direct, listEdges } = this.#options;
    const edges = await listEdges();
    const live = () =>
      new Set(edges.map(({ actorId }) => actorId)).intersection(new Set(direct.members()));
    const responses = await this.#channel.callAll([...live()], {}, { pausesMs: PAUSES_MS });
    const silent = live().difference(responses);
    return edges.filter(({ actorId }) => silent.has(actorId)).map(({ id }) => id);
  }
}

/** Lists edges in a message of limited length. */
export function edgeNames(edges: readonly string[]): string {
  const more = edges.length > NAMES_MAX ? ` and ${edges.length - NAMES_MAX} more` : "";
  return edges.slice(0, NAMES_MAX).join(", ") + more;
}

/** A query can be lost, and the first may have to open a connection to another continent. */
const PAUSES_MS = [20, 80, 200, 400, 800, 1_500];
const NAMES_MAX = 10;
