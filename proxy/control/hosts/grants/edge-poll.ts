/**
 * Finds the live members that lack a feature, such as grants. A member that has it responds to a direct message,
 * and earlier releases ignore it. The result is not stored, because an edge can be rolled back.
 */
import type { ActorId, DirectMessages } from "../../../../replica/types.ts";
import { resendQuery } from "../../edge-queries.ts";

interface EdgePollOptions {
  readonly direct: DirectMessages;
  readonly topic: "grants" | "outbound-only";
  /** Whether this member has the feature. */
  readonly isSupported: boolean;
  readonly listEdges: () => Promise<readonly { readonly id: string; readonly actorId: ActorId }[]>;
}

export class EdgePoll {
  readonly #options: EdgePollOptions;
  readonly #confirmed = new Set<ActorId>();
  #polling: Promise<string[]> | null = null;
  readonly stop: () => void;

  constructor(options: EdgePollOptions) {
    const { direct, topic, isSupported } = (this.#options = options);
    this.stop = direct.listen(topic, (sender, [kind]) => {
      if (kind === QUERY && isSupported) direct.send(sender, topic, Uint8Array.of(RESPONSE));
      else if (kind === RESPONSE && this.#polling !== null) this.#confirmed.add(sender);
    });
  }

  /** Returns the names of the live edges that do not respond. Concurrent calls share one poll. */
  unconfirmed(): Promise<string[]> {
    return (this.#polling ??= this.#poll().finally(() => {
      this.#polling = null;
      this.#confirmed.clear();
    }));
  }

  async #poll(): Promise<string[]> {
    const { direct, topic, listEdges } = this.#options;
    let pending = await listEdges();
    const isUnconfirmed = (edge: { actorId: ActorId }) => !this.#confirmed.has(edge.actorId);
    const send = (): boolean => {
      // Nothing can be sent to this host itself or to an edge that is down.
      pending = pending
        .filter(isUnconfirmed)
        .filter(({ actorId }) => direct.send(actorId, topic, Uint8Array.of(QUERY)));
      return pending.length > 0;
    };
    await resendQuery({ pausesMs: PAUSES_MS, send });
    return pending.filter(isUnconfirmed).map(({ id }) => id);
  }
}

/** Lists edges in a message of limited length. */
export function edgeNames(edges: readonly string[]): string {
  const more = edges.length > NAMES_MAX ? ` and ${edges.length - NAMES_MAX} more` : "";
  return edges.slice(0, NAMES_MAX).join(", ") + more;
}

const [QUERY, RESPONSE] = [0, 1];
/** A query can be lost, and the first may have to open a connection to another continent. */
const PAUSES_MS = [20, 80, 200, 400, 800, 1_500];
const NAMES_MAX = 10;
