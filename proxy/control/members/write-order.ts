/**
 * Lets a client's request see its earlier writes, although other members have made them.
 *
 * A member waits for a forwarded write before it responds, and names its recent writes in each write that it
 * sends. Both waits are short, because a lagging member must not block the API.
 */
import type { IncomingHttpHeaders } from "node:http";
import { setNewest } from "#base/bounded-map.ts";
import { PatinaError } from "#base/errors.ts";
import {
  readVersion,
  VERSION_HEADER,
  versionHeader,
  withTimeout,
} from "#replica/api/routes/wait-route.ts";
import type { Replica } from "#replica/replica.ts";
import type { Caller } from "../member-api.ts";

type Source = Pick<Replica, "versions" | "actorId">;

export class WriteOrder {
  readonly #replica: Source;
  /** The latest write that each member has confirmed to this one, oldest first. */
  readonly #recent = new Map<string, { text: string; version: number; atMs: number }>();

  constructor(replica: Source) {
    this.#replica = replica;
  }

  /** Returns the header for a write to another member. */
  headers(): Record<string, string> {
    const sinceMs = performance.now() - RECENT_MS;
    const others = this.#recent
      .values()
      .flatMap(({ text, atMs }) => (atMs > sinceMs ? [text] : []));
    return {
      [AFTER_HEADER]: [versionHeader({ backend: this.#replica }, null), ...others].join(","),
    };
  }

  /** Records the write in a member's response. */
  record({ [VERSION_HEADER]: text }: IncomingHttpHeaders): void {
    if (typeof text !== "string") return;
    const { actorId, version } = readVersion(text);
    if (version < (this.#recent.get(actorId)?.version ?? 0)) return;
    setNewest(this.#recent, actorId, { text, version, atMs: performance.now() }, WRITERS_MAX);
  }

  /** Records the write in a member's response, and waits until this host has it. */
  async follow(request: Caller, headers: IncomingHttpHeaders): Promise<void> {
    this.record(headers);
    await this.#await(request, headers[VERSION_HEADER]);
  }

  async catchUp(request: Caller): Promise<void> {
    if (request.via.length > 0) await this.#await(request, request.message.headers[AFTER_HEADER]);
  }

  async #await(request: Caller, header: string | string[] | undefined): Promise<void> {
    if (typeof header !== "string") return;
    const { versions } = this.#replica;
    const wanted = header.split(",", WRITERS_MAX + 1).map((text) => readVersion(text));
    try {
      await withTimeout(request, WAIT_MS, async (signal) => {
        for (const version of wanted) if (!signal.aborted) await versions.wait(version, signal);
      });
    } catch (error) {
      // The write is late or quarantined here, which does not make the request invalid.
      if (!(error instanceof PatinaError)) throw error;
    }
  }
}

const AFTER_HEADER = "patina-after";
const WAIT_MS = 2_000;
/** Time after which a write has reached every member that is not lagging. */
const RECENT_MS = 5_000;
const WRITERS_MAX = 16;
