/** Finds hosts by name, from the `nodes` table and the cluster's membership. */
import type { Replica } from "#replica/replica.ts";
import type { ActorId, SqlValue } from "#replica/types.ts";
import type { Member } from "../member-api.ts";

export interface HostLives {
  isGone(actorId: ActorId): boolean;
  isEphemeral(name: string, actorId: ActorId): boolean;
}

type Source = Pick<Replica, "store" | "apiStreams" | "actorId">;

export class MemberDirectory {
  readonly self: string;
  readonly #replica: Source;
  readonly #findLives: () => HostLives | undefined;

  constructor(self: string, replica: Source, findLives: () => HostLives | undefined) {
    this.self = self;
    this.#replica = replica;
    this.#findLives = findLives;
  }

  async find(name: string): Promise<Member | null> {
    const [row] = await this.#replica.store.select(`${HOSTS} WHERE id = ?`, [name]);
    if (row !== undefined) return this.#toMember(row);
    return name === this.self ? this.#toMember([name, "", "", ""]) : null;
  }

  async list(kind?: "edge"): Promise<Member[]> {
    const sql = `${HOSTS} WHERE kind IN ('edge', ?) ORDER BY id`;
    const rows = await this.#replica.store.select(sql, [kind ?? "worker"]);
    const lives = this.#findLives();
    return rows
      .map((row) => this.#toMember(row))
      .filter(({ isUp, actorId }) => isUp || lives?.isGone(actorId) !== true);
  }

  /** Returns the live members, with the most suitable owner of new objects first. */
  async listCoordinators(): Promise<Member[]> {
    const lives = this.#findLives();
    const rankOf = ({ name, actorId, kind }: Member): number =>
      (lives?.isEphemeral(name, actorId) === true ? 2 : 0) + (kind === "edge" ? 0 : 1);
    const live = (await this.list()).filter(({ isUp }) => isUp);
    return live.toSorted((one, other) => rankOf(one) - rankOf(other));
  }

  #toMember([id, kind, actor, address]: readonly SqlValue[]): Member {
    const name = String(id);
    const actorId = name === this.self ? this.#replica.actorId : String(actor);
    const isUp = this.#replica.apiStreams.isUp(actorId);
    return { name, kind: String(kind), actorId, isUp, address: String(address) };
  }
}

const HOSTS = "SELECT CAST(id AS TEXT), kind, lower(actor_id), address FROM patina_nodes";
