/** Follows the `nodes` table, which lists the members, the restricted hosts and the leases on them. */
import { createHash } from "node:crypto";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import { idToRegistration } from "#replica/core/change-stream/owner-rule.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { TableFollower } from "#replica/store/thread/table-follower.ts";
import type { ActorId, SqlValue } from "#replica/types.ts";
import { LeaseBook, parseLease } from "../core/leases.ts";
import type { MemberAddress } from "../core/member-choice.ts";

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
  /** The restricted hosts that have no inbound port. */
  readonly outboundHosts = new Set<string>();
  readonly #options: ClusterViewOptions;
  readonly #follower: TableFollower;
  /** False while the rows are read for the first time. Their leases are not recent. */
  #isLoaded = false;

  constructor(options: ClusterViewOptions) {
    const { log, store } = options;
    this.#options = options;
    this.#follower = new TableFollower({
      store,
      table: "nodes",
      readAll: async () => this.#follower.add(await store.select(IDS, [])),
      readKeys: async (keys) => {
        const rows = await store.select(BY_KEYS, [keys]);
        if (!this.#follower.isStopped) for (const row of rows) this.#apply(row);
      },
      onError(error, times) {
        const text = `cannot read the state of restricted hosts; retrying: ${errorText(error)}`;
        if (times > 0) log.warn?.("leases-not-read", text, { times });
      },
    });
  }

  /** Resolves when all rows have been read. */
  async start(): Promise<void> {
    if (!(await this.#follower.start())) return;
    await this.#follower.restart();
    this.#isLoaded = true;
  }

  stop(): void {
    this.#follower.stop();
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
    if (kind === RESTRICTED_KIND && isOutboundOnly({ ip: address })) this.outboundHosts.add(name);
    else this.outboundHosts.delete(name);
    if (kind === RESTRICTED_KIND) {
      this.hosts.add(name);
      this.hostByActor.set(actorOfHost(name), name);
    } else if (this.hosts.delete(name)) this.hostByActor.delete(actorOfHost(name));
    else return;
    this.#options.onHost(name);
  }
}

/** Returns the members that a restricted host may use, in an order that spreads the hosts over them. */
export function membersFor(
  { name, region }: { readonly name: string; readonly region: string },
  live: readonly Member[],
): MemberAddress[] {
  const offset = createHash("sha256").update(name).digest().readUInt32BE();
  return [true, false].flatMap((isNear) =>
    // Edges come first, because worker hosts may run a release without uplinks.
    [true, false].flatMap((isEdge) => {
      const group = live.filter(
        (one) => (one.region === region) === isNear && one.isEdge === isEdge,
      );
      const addresses = group.map(({ address }) => address).toSorted();
      const first = addresses.splice(offset % Math.max(addresses.length, 1));
      return [...first, ...addresses]
        .slice(0, MEMBERS_PER_GROUP)
        .map((address) => ({ address, isNear }));
    }),
  );
}

/** Returns the actor ID under which edges record a restricted host's status. It is a version 8 UUID. */
export function actorOfHost(host: string): ActorId {
  const hex = createHash("sha256").update(`patina restricted host ${host}`).digest("hex");
  return hex.replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, "$1-$2-8$3-8$4-$5");
}

/** The groups are the edges and the worker hosts, in the host's region and elsewhere. */
const MEMBERS_PER_GROUP = 4;
const IDS = "SELECT CAST(id AS TEXT) FROM patina_nodes";
const BY_KEYS = `SELECT value ->> 0, kind, lower(actor_id), lower(region), address FROM json_each(?)
  LEFT JOIN patina_nodes n ON n.id = value ->> 0`;
