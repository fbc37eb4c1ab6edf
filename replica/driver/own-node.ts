/**
 * Publishes this host's row in `nodes`, which holds its location, actor ID and gossip address, and
 * reports another live host with the same name.
 *
 * A host that finds another's values in its row sends that host its name in a direct message. Each host
 * also sends it to a few members when it joins, and keeps doing so in turn if it publishes no row. A
 * receiver with the same name responds.
 *
 *     query:  0, name        response:  1, name
 */
import { clearCondition, listCondition } from "#model/conditions/conditions.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import type { ReplicaIdentityConfig } from "../config.ts";
import { NameConflict, namesakeOf, type NameEvent, type Namesake } from "../core/name-conflict.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { ReplicaDriver } from "./replica-driver.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import type { ActorId } from "../types.ts";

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
  /** Position in the member list at which the next queries start. It is 0 until the first ones. */
  #nextMember = 0;
  #hasLoggedOmission = false;

  constructor(options: OwnNodeOptions) {
    this.#options = options;
    options.driver.direct.listen(TOPIC, (sender, message) => this.#receive(sender, message));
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
    const isPublished = await this.#mayPublish();
    if (!isPublished || this.#nextMember === 0) await this.#queryMembers();
    if (!isPublished) return this.#log(this.#conflict.observe(null, nowMs));
    // The row is not written while the replica recovers its lost versions from peers. It is
    // published once that recovery finishes.
    if (core.isRecovering) return;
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

  /** With `auto`, this host is never the first to write to `nodes` in a cluster that has had Corrosion. */
  async #mayPublish(): Promise<boolean> {
    const { identity, core, driver, store, log } = this.#options;
    if (store.copyReason) return false;
    if (identity.publish_node !== "auto") return identity.publish_node !== false;
    if ((await store.select("SELECT 1 FROM patina_nodes LIMIT 1", [])).length > 0) return true;
    if (!driver.history.isComplete && !core.completeness.expectsNoPeer) return false;
    if (core.collection?.mayHaveCorrosion !== true) return true;
    if (!this.#hasLoggedOmission) log.info?.("own-node-omitted", OMITTED_TEXT);
    this.#hasLoggedOmission = true;
    return false;
  }

  async #look(node: string, nowMs: number): Promise<void> {
    const { core, store } = this.#options;
    const { self } = core.swim;
    const row = await store.getObject("nodes", node);
    const member = core.swim.memberById(row?.actorId.toLowerCase() ?? "");
    const found = namesakeOf(self, member);
    if (found !== null) this.#send(found.actorId, QUERY);
    this.#log(this.#conflict.observe(found, nowMs));
  }

  async #queryMembers(): Promise<void> {
    const { core } = this.#options;
    const { self, records } = core.swim;
    const others = records.flatMap((member) => namesakeOf(self, member) ?? []);
    if (others.length === 0) return;
    // Replicas on one computer share the default name, which is harmless unless it owns machines.
    const isOwner = await this.#ownsMachines();
    const { host } = splitHostPort(self.addr);
    const targets = others.filter(({ address }) => isOwner || splitHostPort(address).host !== host);
    if (this.#nextMember >= targets.length) this.#nextMember = 0;
    const next = targets.slice(this.#nextMember, (this.#nextMember += QUERIES_MAX));
    for (const other of [...next, this.namesake])
      if (other !== null) this.#send(other.actorId, QUERY);
  }

  async #ownsMachines(): Promise<boolean> {
    const { store, identity } = this.#options;
    const [table] = (await store.select(MACHINES_TABLE, []))[0] ?? [];
    if (typeof table !== "string") return false;
    const sql = `SELECT 1 FROM ${table} WHERE node_id = ? LIMIT 1`;
    return (await store.select(sql, [identity.node])).length > 0;
  }

  #send(target: ActorId, kind: number): void {
    const { driver, identity } = this.#options;
    driver.direct.send(target, TOPIC, Uint8Array.of(kind, ...Buffer.from(identity.node)));
  }

  #receive(sender: ActorId, message: Uint8Array): void {
    const { core, identity } = this.#options;
    const found = namesakeOf(core.swim.self, core.swim.memberById(sender));
    if (found === null || !Buffer.from(identity.node).equals(message.subarray(1))) return;
    if (message[0] === QUERY) this.#send(sender, RESPONSE);
    this.#log(this.#conflict.confirm(found, performance.now()));
  }

  #log(event: NameEvent | null): void {
    if (event === null) return;
    const { core, identity, log } = this.#options;
    const { self } = core.swim;
    const { node } = identity;
    const { actorId: peer, address } = event.other;
    clearCondition(log, "node-name-conflict");
    if (event.kind === "over") {
      const msg = `the node name ${node} is no longer used by another host`;
      return log.info?.("node-name-conflict-over", msg, { node, peer, address });
    }
    const msg =
      `two hosts use the node name ${node}: this one (actor ${self.id} at ${self.addr}) and` +
      ` actor ${peer} at ${address}. They overwrite each other's rows; stop one of them,` +
      " or change its replica.node if it has no relay";
    const fields = { node, actorId: self.id, ownAddress: self.addr, peer, address };
    listCondition(
      log,
      "node-name-conflict",
      `${address} uses the same replica.node as this host: actor ${peer}`,
      fields,
    );
    log.error("node-name-conflict", msg, fields);
  }
}

/** Finds the built-in table of machines, which has its reserved name if a user table has the plain one. */
const MACHINES_TABLE =
  "SELECT t.name FROM sqlite_master t, pragma_table_info(t.name) c" +
  " WHERE t.name IN ('machines', 'patina_machines') AND c.name = 'node_id' ORDER BY 1 DESC";
const OMITTED_TEXT =
  "this host does not add itself to the table nodes, which the cluster's Corrosion nodes may lack;" +
  " once they have Patina's tables, set replica.node";
const TOPIC = "node-name";
const QUERY = 0;
const RESPONSE = 1;
/** Number of members that are queried per minute. Each query may have to open a connection. */
const QUERIES_MAX = 16;
