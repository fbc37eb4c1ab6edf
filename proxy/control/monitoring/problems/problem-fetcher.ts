/** Lets a worker host fetch an edge's list of problems on demand, by direct message. */
import { z } from "zod";
import { sharedResult } from "#base/shared-result.ts";
import { PROBLEM_KINDS } from "#model/conditions/problem-kinds.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { DeflatedTopic, type Frame } from "../../large-responses.ts";
import { firstProblems, type Problem } from "../../problem.ts";
import { evenPauses, RequestChannel } from "../../request-channel.ts";

interface ProblemFetcherOptions {
  readonly node: string;
  readonly direct: Pick<DirectMessages, "send" | "listen">;
  /** Returns the problems to respond with, and never rejects. Null on a worker host. */
  readonly list: (() => Promise<readonly Problem[]>) | null;
}

export class ProblemFetcher {
  readonly #channel: RequestChannel<Frame, Frame>;

  constructor({ node, direct, list }: ProblemFetcherOptions) {
    const readParts = list && sharedResult(0, async () => splitList(await list(), node));
    // Of the requests that wait for the list in progress, only each host's latest gets a response.
    const latestByHost = new Map<ActorId, number>();
    this.#channel = new RequestChannel(TOPIC, {
      direct,
      async serve({ id }, sender) {
        if (readParts === null) return [];
        latestByHost.set(sender, id);
        const parts = await readParts();
        if (latestByHost.get(sender) !== id) return [];
        latestByHost.delete(sender);
        return parts.map((body) => ({ id, body }));
      },
    });
  }

  /** Tries the edges in turn. Resolves with null if none of them responds. */
  async fetch(edges: readonly ActorId[]): Promise<Problem[] | null> {
    return (await TOPIC.fetch(this.#channel, edges, { pausesMs: PAUSES_MS })) ?? null;
  }

  stop(): void {
    this.#channel.close();
  }
}

/** Shortens the list until it fits. */
function splitList(problems: readonly Problem[], node: string): Uint8Array[] {
  for (let count = problems.length; ; count = Math.floor(count / 2)) {
    const parts = TOPIC.split(firstProblems(problems, count, node));
    if (parts !== null) return parts;
  }
}

const problemSchema = z.object({
  // A later version may add kinds.
  kind: z.enum(PROBLEM_KINDS).catch("source"),
  severity: z.enum(["critical", "warning"]),
  subject: z.string(),
  message: z.string(),
  code: z.string().optional(),
  remedy: z.string().optional(),
});
const TOPIC = new DeflatedTopic<Problem[]>({
  name: "problem-list",
  schema: z.array(problemSchema),
  // This keeps a response small enough that it is rarely lost in part.
  partsMax: 16,
  jsonBytesMax: 1_048_576,
});
/** The attempts together outlast the edge's own waits for its scan and for the other regions. */
const PAUSES_MS = evenPauses(5, 500);
