/** Follows the `nodes` table, and derives from it which hosts exist, are up and can expire. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { idToRegistration } from "#replica/core/change-stream/owner-rule.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import { TableFollower } from "#replica/store/thread/table-follower.ts";
import type { ActorId, SqlValue } from "#replica/types.ts";
import { LeaseBook, parseLease } from "../uplink/core/leases.ts";
import type { WatchedHost } from "./core/absences.ts";

export interface KnownHost extends WatchedHost {
  /** The member that writes the host's rows: the host itself, or the holder of its lease. */
  readonly writer: ActorId;
}

export interface Registration {
  /** The row's `address`, which holds an identity, a lease or nothing. */
  readonly column: string;
  /** The signed identity, if the column is the result of `identityColumnOf`. */
  readonly identity: string | null;
  readonly expiryMs: number | null;
}

export class HostTable {
  /** The rows that register a host's writers, by host and actor. */
  readonly registrations = new Map<string, Map<ActorId, Registration>>();
  /** Receives the unverified identity in each registration that is read. */
  onIdentity: (identity: string) => void = () => undefined;
  readonly #rows = new Map<string, { readonly kind: string; readonly actorId: ActorId }>();
  readonly #leases = new LeaseBook();
  readonly #follower: TableFollower;

  constructor(store: Pick<StoreClient, "watchTable" | "select">, log: Logger) {
    this.#follower = new TableFollower({
      store,
      table: "nodes",
      readAll: async () => this.#follower.add(await store.select(IDS, [])),
      readKeys: async (keys) => {
        for (const row of await store.select(BY_KEYS, [keys])) this.#apply(row);
      },
      onError(error, times) {
        const text = `cannot read the cluster's hosts; retrying: ${errorText(error)}`;
        if (times > 0) log.warn?.("host-expiry-failed", text, { times });
      },
    });
  }

  /** Resolves when all rows have been read. */
  async start(): Promise<void> {
    if (await this.#follower.start()) await this.#follower.restart();
  }

  stop(): void {
    this.#follower.stop();
  }

  /** `live` are the members that are up, including this one. */
  list(live: ReadonlySet<ActorId>): KnownHost[] {
    const names = new Set([...this.#rows.keys(), ...this.registrations.keys()]);
    return [...names].flatMap((name) => this.find(name, live) ?? []);
  }

  find(name: string, live: ReadonlySet<ActorId>): KnownHost | null {
    const { kind = "", actorId = this.#ephemeralActorOf(name, live) } = this.#rows.get(name) ?? {};
    if (actorId === undefined || !KINDS.includes(kind)) return null;
    const byActor = this.registrations.get(name);
    // An expiry would also delete the first rows of a successor that has not replaced the host's row yet.
    const hasSuccessor = byActor
      ?.entries()
      .some(([id, { identity }]) => identity !== null && id !== actorId && live.has(id));
    const expiryMs = hasSuccessor === true ? null : (byActor?.get(actorId)?.expiryMs ?? null);
    const isMember = kind === "edge" || kind === "worker";
    const lease = isMember ? undefined : this.#leases.holders.get(name);
    const writer = lease?.member ?? actorId;
    const isUp = live.has(writer) && lease?.isUp !== false;
    return { name, kind, actorId, isUp, expiryMs, writer };
  }

  /** Finds a host that vanished before it wrote its row, or of which only that row was deleted. */
  #ephemeralActorOf(name: string, live: ReadonlySet<ActorId>): ActorId | undefined {
    const actors = [...(this.registrations.get(name) ?? [])].flatMap(([actorId, { expiryMs }]) =>
      expiryMs === null ? [] : actorId,
    );
    return actors.find((actorId) => live.has(actorId)) ?? actors[0];
  }

  #apply([id, kind = null, actorId, address]: readonly SqlValue[]): void {
    const registration = idToRegistration(String(id));
    if (registration === null) {
      if (kind === null) this.#rows.delete(String(id));
      else this.#rows.set(String(id), { kind: String(kind), actorId: String(actorId) });
      return;
    }
    const { nodeId: name, actorId: writer } = registration;
    const column = String(address ?? "");
    const byActor = this.registrations.getOrInsert(name, new Map());
    if (kind === null) byActor.delete(writer);
    else byActor.set(writer, readRegistration(column));
    const identity = byActor.get(writer)?.identity;
    if (identity) this.onIdentity(identity);
    if (byActor.size === 0) this.registrations.delete(name);
    this.#leases.set(name, writer, parseLease(column), 0);
  }
}

function readRegistration(column: string): Registration {
  const { identity, expiry_ms: ms } = parseObject(column) ?? {};
  const expiryMs = typeof ms === "number" && ms > 0 ? ms : null;
  return { column, identity: typeof identity === "string" ? identity : null, expiryMs };
}

/** The empty kind is that of a host without a row. */
const KINDS = ["edge", "worker", "restricted", ""];
const IDS = "SELECT CAST(id AS TEXT) FROM patina_nodes";
const BY_KEYS = `SELECT value ->> 0, kind, lower(actor_id), address FROM json_each(?)
  LEFT JOIN patina_nodes n ON n.id = value ->> 0`;
