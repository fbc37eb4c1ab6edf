/**
 * Forwards messages between the threads of a process, all of which connect to the main thread. A
 * message for a component that does not exist is dropped.
 */
import type { EdgeQuery } from "../table-builder/edge-query.ts";
import type { Http3Status } from "#replica/admin/admin-commands.ts";
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import { heldChangesets, type QuarantineState } from "#routing/quarantine/quarantine.ts";
import type { DataPlane } from "../data-plane/data-plane.ts";
import type { ListenerBound } from "../listeners/own-listeners.ts";
import type { QuarantineStore } from "../table-builder/quarantine/quarantine-store.ts";
import type { TableReplacement } from "./table/table-replacement.ts";
import type { AppUsed, HostMoved, PlaneUpdate, TableUpdate } from "../data-plane/updates.ts";
import type { ReplicaThreads } from "./replicas/replica-threads.ts";
import type { ReplicaStatusEvent } from "./serving-status.ts";
import type { DataPlaneThreads } from "./threads/data-plane-threads.ts";
import type { ReplicaThreadEvent } from "./threads/messages.ts";

/** The components that receive messages. The router looks them up again for each message. */
export interface Recipients {
  readonly plane: Pick<DataPlane, "handleUpdate"> | null;
  readonly planes: Pick<DataPlaneThreads, "send">;
  readonly table: Pick<TableReplacement, "send" | "ask" | "forwardWake"> | null;
  readonly quarantine: Pick<QuarantineStore, "run"> | null;
  readonly http3Status: Http3Status | null;
  readonly replica: ReplicaRecipient;
  readonly global: ReplicaRecipient | null;
}

type ReplicaRecipient = Pick<ReplicaThreads, "send"> & { reopen?(): void };

interface MessageRouterOptions {
  readonly isStopping: () => boolean;
  /** Receives the regional replica's events that are meant for the main thread. */
  readonly onReplicaStatus: (event: ReplicaStatusEvent) => void;
}

export class MessageRouter {
  readonly #to: Recipients;
  readonly #options: MessageRouterOptions;
  #hasSuccessor = false;

  constructor(recipients: Recipients, options: MessageRouterOptions) {
    this.#to = recipients;
    this.#options = options;
  }

  /** Routes an event of the regional replica. */
  fromReplica(event: ReplicaThreadEvent): void {
    switch (event.kind) {
      case "rtt":
      case "host":
      case "hostAddresses":
      case "bound":
        return this.sendToTable(event);
      case "ask":
        return this.#reply(event, this.#to.replica);
      case "snapshotStaged":
        return this.#to.replica.reopen?.();
      case "notPublished":
      case "stopped":
        return;
      default:
        return this.#options.onReplicaStatus(event);
    }
  }

  /** Routes an event of the global replica, whose status does not affect the process's readiness. */
  fromGlobalReplica(event: ReplicaThreadEvent): void {
    if (event.kind === "rtt" || event.kind === "host") this.sendToTable(event);
    else if (event.kind === "bound") this.sendToTable({ ...event, name: "global API" });
    else if (event.kind === "snapshotStaged") this.#to.global?.reopen?.();
    else if (event.kind === "ask") this.#reply(event, this.#to.global);
  }

  /** Routes an event of the HTTP proxy in any thread. */
  fromDataPlane(event: AppUsed | HostMoved | ListenerBound | WakeRequest): void {
    if (event.kind !== "wake") this.#to.table?.send(event);
    else if (this.#hasSuccessor) this.#to.table?.forwardWake(event);
    else this.#to.replica.send(event);
  }

  /**
   * Sets whether an upgrade has handed over to another process. If so, a drain keeps idle connections, and
   * the table thread forwards wake requests to that process.
   */
  setHasSuccessor(hasSuccessor: boolean): void {
    this.#hasSuccessor = hasSuccessor;
    this.sendToDataPlanes({ kind: "keepIdle", keepsIdle: hasSuccessor });
  }

  /**
   * Sends the quarantined rows to the thread that builds the routing table, and the quarantined
   * transactions to the replicas.
   */
  quarantineChanged(state: QuarantineState, isRefeed: boolean): void {
    this.sendToTable({ kind: "quarantine", state, isRefeed });
    const held = { kind: "holdVersions", versions: heldChangesets(state) } as const;
    this.#to.replica.send(held);
    this.#to.global?.send(held);
  }

  /** Makes every thread reload its schema files or certificates. */
  reload(): void {
    this.#to.replica.send({ kind: "reload" });
    this.#to.global?.send({ kind: "reload" });
    this.sendToTable({ kind: "reload" });
  }

  /**
   * Sends a message to the thread that builds the routing table. The proxy threads also receive
   * `bound` and `reload`.
   */
  sendToTable(update: TableUpdate): void {
    this.#to.table?.send(update);
    if (update.kind === "bound" || update.kind === "reload") this.sendToDataPlanes(update);
  }

  sendToDataPlanes(update: PlaneUpdate): void {
    this.#to.plane?.handleUpdate(update);
    this.#to.planes.send(update);
  }

  #reply(
    { id, question }: Extract<ReplicaThreadEvent, { kind: "ask" }>,
    replica: ReplicaRecipient | null,
  ): void {
    void this.#query(question).then((value) => replica?.send({ kind: "answer", id, value }));
  }

  /** Returns the result of a replica's query as plain data, or null if there is no routing table. */
  async #query(query: EdgeQuery): Promise<unknown> {
    if (query.kind === "http3") return this.#to.http3Status;
    if (query.kind === "quarantine") return (await this.#to.quarantine?.run(query)) ?? null;
    try {
      return (await this.#to.table?.ask(query)) ?? null;
    } catch (error) {
      // Worker hosts keep sending usage polls while an edge drains, after its table thread has
      // exited.
      if (this.#options.isStopping()) return null;
      throw error;
    }
  }
}
