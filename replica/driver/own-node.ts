/** Publishes this host's row in `nodes`, which holds its location, actor ID and gossip address. */
import type { Logger } from "#base/logger.ts";
import type { ReplicaIdentityConfig } from "../config.ts";
import { NameConflict, namesakeOf, type Namesake } from "../core/name-conflict.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { ReplicaDriver } from "./replica-driver.ts";
import type { StoreClient } from "../store/thread/store-client.ts";

export interface OwnNodeOptions {
  readonly identity: ReplicaIdentityConfig;
  readonly kind: "edge" | "worker";
  readonly core: ReplicaCore;
  readonly driver: ReplicaDriver;
  readonly store: StoreClient;
  readonly log: Logger;
}

/** Keeps this host's `nodes` row up to date. */
export class OwnNode {
  readonly #options: OwnNodeOptions;
  readonly #conflict = new NameConflict();

  constructor(options: OwnNodeOptions) {
    this.#options = options;
  }

  /** Another live host that uses the same node name, or null if there is none. */
  get namesake(): Namesake | null {
    return this.#conflict.other;
  }

  /**
   * Writes the row if it differs, and logs a conflict if another live host keeps overwriting it.
   *
   * Call this again after catching up. If the database was lost, the old row from a peer may have
   * won the merge against the row written into the empty database.
   */
  async publish(nowMs = performance.now()): Promise<void> {
    const { identity, kind, core, driver, store } = this.#options;
    // The row is not written while the replica recovers its lost versions from peers. It is
    // published once that recovery finishes.
    if (identity.publish_node === false || core.isRecovering) return;
    await this.#look(identity.node, nowMs);
    const document = {
      id: identity.node,
      actorId: store.actorId,
      region: identity.region,
      kind,
      latitude: identity.latitude ?? null,
      longitude: identity.longitude ?? null,
      address: core.swim.self.addr,
    };
    const commit = await store.putObject("nodes", document, core.stamp(nowMs));
    if (commit) driver.committed(commit);
  }

  async #look(node: string, nowMs: number): Promise<void> {
    const { core, store, log } = this.#options;
    const { self } = core.swim;
    const row = await store.getObject("nodes", node);
    const member = core.swim.memberById(row?.actorId.toLowerCase() ?? "");
    const event = this.#conflict.observe(namesakeOf(self, member), nowMs);
    if (event === null) return;
    const { actorId: peer, address } = event.other;
    if (event.kind === "over") {
      const msg = `the node name ${node} is no longer used by another host`;
      return log.info?.("node-name-conflict-over", msg, { node, peer, address });
    }
    const msg =
      `two hosts use the node name ${node}: this one (actor ${self.id} at ${self.addr}) and` +
      ` actor ${peer} at ${address}. They overwrite each other's rows; set a different` +
      " replica.node on one of them";
    const fields = { node, actorId: self.id, ownAddress: self.addr, peer, address };
    log.error("node-name-conflict", msg, fields);
  }
}
