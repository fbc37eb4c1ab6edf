/**
 * Waits until no edge has a request in flight to a cordoned machine, and responds to the polls of
 * other hosts that wait. Counts change with every request, so they travel as direct messages and
 * are never stored.
 *
 * An edge reports a count only after its routing table has applied the cordon. From then on the
 * count cannot grow, so a report of zero is final, and lost or reordered messages do no harm.
 * A deploy uses the same polls to wait for an `EdgeGoal`.
 */
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { StoredObject } from "#replica/store/write/objects.ts";
import { pollUntil } from "../../../polling.ts";
import { type OpenRequest, RequestChannel } from "../../../request-channel.ts";
import {
  type Cordon,
  DRAIN_TOPIC,
  type EdgeGoal,
  type Poll,
  type PollMessage,
  type Report,
  type ReportMessage,
} from "./drain-message.ts";

export interface MachineDrainsOptions {
  readonly store: Pick<StoreClient, "actorId" | "getObject" | "listObjects">;
  readonly direct: DirectMessages;
  /** Returns this edge's report. Undefined on a worker host. */
  readonly report?: ((poll: Poll) => Promise<Report>) | undefined;
  /** Returns the edges that have announced themselves without a row in `nodes`. */
  readonly listUnlistedEdges: () => readonly (readonly [name: string, actorId: ActorId])[];
  readonly log: Logger;
}

/** The progress of a drain. Edges are named by their node IDs. */
export interface DrainResult {
  readonly isDrained: boolean;
  readonly edges: readonly EdgeProgress[];
}

export interface EdgeProgress extends Pick<Report, "hasOnlyStreams" | "isUnsaved"> {
  readonly node: string;
  /**
   * `busy` has requests in flight, `unsure` has responded without a count, `silent` has not
   * responded, and `down` is not a live member of the cluster or is unaffected by the machine.
   */
  readonly state: "drained" | "busy" | "unsure" | "silent" | "down";
  readonly inFlight: number | null;
  /** Why the edge cannot route to the machine. */
  readonly reason?: string | undefined;
}

interface Drain extends Pick<Poll, "goal"> {
  readonly reports: Map<ActorId, Report>;
  /** The live edges that have been polled and have not reported zero. */
  readonly awaited: Set<ActorId>;
  /** Ends the pause between polls. */
  wake?: () => void;
}

type Edge = Pick<StoredObject<"nodes">, "id" | "actorId">;

export class MachineDrains {
  readonly #options: MachineDrainsOptions;
  readonly #channel: RequestChannel<PollMessage, ReportMessage>;
  #edges: { readonly list: Promise<Edge[]>; readonly readAtMs: number } | null = null;
  #isClosed = false;

  constructor(options: MachineDrainsOptions) {
    const { direct, store, report, log } = options;
    this.#options = options;
    this.#channel = new RequestChannel(DRAIN_TOPIC, {
      direct,
      self: store.actorId,
      serve: async (poll) => (report ? [{ ...(await report(poll)), kind: "report" }] : []),
      servingMax: POLLS_MAX,
      log,
    });
  }

  /**
   * Polls the edges until the machine is drained or has reached `goal`, or until `signal` aborts. Rejects
   * with `DRAIN_CANCELLED` if the cordon ends first, and with `DRAIN_CLOSED` if the replica stops.
   */
  async wait(machineId: string, signal: AbortSignal, goal?: EdgeGoal): Promise<DrainResult> {
    const { store } = this.#options;
    const cordonedAtMs = goal ? 0 : (await store.getObject("machines", machineId))?.cordonedAtMs;
    if (cordonedAtMs === undefined) throw cancelledError(machineId);
    const cordon = { machineId, cordonedAtMs };
    const drain: Drain = { goal, reports: new Map(), awaited: new Set() };
    using poll = this.#channel.open({ kind: "poll", ...cordon, goal }, (report, sender) =>
      addReport(drain, report, sender),
    );
    return await pollUntil(POLL_BACKOFF, async (wake) => {
      if (this.#isClosed) {
        const text = "the replica is shutting down; the machine stays cordoned, so drain it again";
        throw new PatinaError("DRAIN_CLOSED", text);
      }
      const edges = await this.#listEdges();
      if (!goal && !(await this.#isCurrent(cordon))) throw cancelledError(machineId);
      const result = this.#poll(drain, poll, edges);
      drain.wake = wake;
      return result.isDrained || signal.aborted ? result : undefined;
    });
  }

  close(): void {
    this.#isClosed = true;
    this.#channel.close();
  }

  /** Sends a poll to each edge that has not finished, and returns the progress so far. */
  #poll({ reports, awaited }: Drain, poll: OpenRequest, all: readonly Edge[]): DrainResult {
    awaited.clear();
    const edges = all.map(({ id: node, actorId }): EdgeProgress => {
      const report = reports.get(actorId);
      const { inFlight, reason, isUnaffected, hasOnlyStreams, isUnsaved } = report ?? {};
      if (inFlight === 0) return { node, state: "drained", inFlight, isUnsaved };
      const isMember = poll.send(actorId);
      if (!isMember || isUnaffected) return { node, state: "down", inFlight: null, reason };
      awaited.add(actorId);
      if (inFlight === undefined) return { node, state: "silent", inFlight: null };
      if (inFlight === null) return { node, state: "unsure", inFlight, reason };
      return { node, state: "busy", inFlight, hasOnlyStreams, isUnsaved };
    });
    const drained = edges.filter(({ state }) => state === "drained").length;
    const down = edges.filter(({ state }) => state === "down").length;
    // A dead edge must not block deploys. If all edges seem down, this host is probably isolated.
    return { edges, isDrained: drained + down === edges.length && (drained > 0 || down === 0) };
  }

  async #isCurrent({ machineId, cordonedAtMs }: Cordon): Promise<boolean> {
    const machine = await this.#options.store.getObject("machines", machineId);
    return machine?.cordonedAtMs === cordonedAtMs;
  }

  /** Returns the cluster's edges. Concurrent drains share one read of `nodes`. */
  #listEdges(): Promise<Edge[]> {
    const nowMs = performance.now();
    if (this.#edges === null || nowMs - this.#edges.readAtMs >= POLL_BACKOFF.maxMs) {
      const { store, listUnlistedEdges } = this.#options;
      const unlisted = listUnlistedEdges().map(([id, actorId]) => ({ id, actorId }));
      const list = readEdges(store).then((listed) => [
        ...listed,
        ...unlisted.filter((edge) => !listed.some(({ actorId }) => actorId === edge.actorId)),
      ]);
      this.#edges = { list, readAtMs: nowMs };
    }
    return this.#edges.list;
  }
}

function addReport({ goal, reports, awaited, wake }: Drain, report: Report, sender: ActorId): void {
  if (report.goal !== goal) return;
  if (reports.get(sender)?.inFlight !== 0) reports.set(sender, report);
  if (report.inFlight === 0 && awaited.delete(sender) && awaited.size === 0) wake?.();
}

export function cancelledError(machineId: string): PatinaError {
  const text = `machine ${machineId} was uncordoned or deleted during the drain`;
  return new PatinaError("DRAIN_CANCELLED", text);
}

/** Returns the cluster's edges, whether or not they are up. */
export async function readEdges(store: MachineDrainsOptions["store"]): Promise<Edge[]> {
  const edges: Edge[] = [];
  for (let after: string | undefined = ""; after !== undefined;) {
    const page: Array<StoredObject<"nodes">> = await store.listObjects("nodes", {
      after,
      limit: NODES_PER_PAGE,
    });
    for (const { id, kind, actorId } of page) {
      if (kind === "edge") edges.push({ id, actorId: actorId.toLowerCase() });
    }
    after = page[NODES_PER_PAGE - 1]?.id;
  }
  return edges;
}

const POLL_BACKOFF = { firstMs: 20, maxMs: 250 };
const POLLS_MAX = 256;
const NODES_PER_PAGE = 500;
