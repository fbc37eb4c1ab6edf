/** Follows the `nodes` table, which lists the members, the restricted hosts and the leases on them. */
import { createHash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { idToRegistration } from "../../../../replica/core/change-stream/owner-rule.ts";
import { reservedName } from "../../../../replica/store/schema/own-tables.ts";
import type { StoreClient } from "../../../../replica/store/thread/store-client.ts";
import type { ActorId, SqlValue } from "../../../../replica/types.ts";
import { changedKeys } from "../../../certificates/certificate-service.ts";
import { LeaseBook, parseLease } from "../core/leases.ts";

/** The `kind` of a restricted host in `nodes`. */
export const RESTRICTED_KIND = "restricted";

export interface Member {
  readonly name: string;
  readonly actorId: ActorId;
  readonly region: string;
  readonly isEdge: boolean;
  readonly address: string;
}

interface ClusterViewOptions {
  readonly store: Pick<StoreClient, "watchTable" | "select">;
  readonly log: Logger;
  /** Called after a restricted host's row or one of its leases has changed. */
  readonly onHost: (host: string) => void;
}

export class ClusterView {
  readonly book = new LeaseBook();
  /** The edges and worker hosts, by name. */
  readonly members = new Map<string, Member>();
  readonly edgeActors = new Set<ActorId>();
  /** The restricted hosts that have a row. */
  readonly hosts = new Set<string>();
  /** The same hosts, by the actor ID that stands for each. */
  readonly hostByActor = new Map<ActorId, string>();
  readonly #options: ClusterViewOptions;
  readonly #unread = new Set<string>();
  readonly #failures = new Repeats();
  #watch: { close(): void } | null = null;
  /** False while the rows are read for the first time. Their leases are not recent. */
  #isLoaded = false;
  #isReading = false;
  #isStopped = false;

  constructor(options: ClusterViewOptions) {
    this.#options = options;
  }

  /** Resolves when all rows have been read. */
  async start(): Promise<void> {
    const { store } = this.#options;
    this.#watch = await store.watchTable(reservedName("nodes"), {
      onLines: (text) => {
        for (const [id] of changedKeys(text)) this.#unread.add(String(id));
        void this.#read();
      },
      // The store closes only when this thread stops or is replaced.
      onClose: () => undefined,
    });
    if (this.#watch === null) return;
    const ids = await store.select("SELECT id FROM patina_nodes", []);
    for (const [id] of ids) this.#unread.add(String(id));
    await this.#read();
    this.#isLoaded = true;
  }

  stop(): void {
    this.#isStopped = true;
    this.#watch?.close();
  }

  async #read(): Promise<void> {
    if (this.#isReading) return;
    this.#isReading = true;
    const { store, log } = this.#options;
    while (this.#unread.size > 0 && !this.#isStopped) {
      const ids = this.#unread.values().take(PAGE_ROWS).toArray();
      for (const id of ids) this.#unread.delete(id);
      const sql =
        "SELECT value, kind, lower(actor_id), lower(region), address FROM json_each(?)" +
        " LEFT JOIN patina_nodes n ON n.id = value";
      const rows = await store.select(sql, [JSON.stringify(ids)]).catch((error: unknown) => {
        const times = this.#isStopped ? 0 : this.#failures.count(performance.now());
        const text = `cannot read the state of restricted hosts; retrying: ${errorText(error)}`;
        if (times > 0) log.warn?.("leases-not-read", text, { times });
        for (const id of ids) this.#unread.add(id);
        return sleep(RETRY_MS, [], { ref: false });
      });
      if (!this.#isStopped) for (const row of rows) this.#apply(row);
    }
    this.#isReading = false;
  }

  #apply(row: readonly SqlValue[]): void {
    const [name = "", kind, actorId = "", region = "", address = ""] = row.map((value) =>
      String(value ?? ""),
    );
    const registration = idToRegistration(name);
    if (registration !== null) {
      const { nodeId: host, actorId: member } = registration;
      this.book.set(
        host,
        member,
        parseLease(address),
        this.#isLoaded ? performance.now() : -Infinity,
      );
      return this.#options.onHost(host);
    }
    this.edgeActors.delete(this.members.get(name)?.actorId ?? "");
    if (kind === "edge") this.edgeActors.add(actorId);
    if (kind === "edge" || kind === "worker")
      this.members.set(name, { name, actorId, region, address, isEdge: kind === "edge" });
    else this.members.delete(name);
    if (kind === RESTRICTED_KIND) {
      this.hosts.add(name);
      this.hostByActor.set(actorOfHost(name), name);
    } else if (this.hosts.delete(name)) this.hostByActor.delete(actorOfHost(name));
    else return;
    this.#options.onHost(name);
  }
}

/** Returns the actor ID under which edges record a restricted host's status. It is a version 8 UUID. */
export function actorOfHost(host: string): ActorId {
  const hex = createHash("sha256").update(`patina restricted host ${host}`).digest("hex");
  return hex.replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, "$1-$2-8$3-8$4-$5");
}

const PAGE_ROWS = 200;
const RETRY_MS = 1_000;
