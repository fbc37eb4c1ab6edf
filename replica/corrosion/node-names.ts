/**
 * Translates table names in messages exchanged with Corrosion nodes, which know only the names in
 * their schema files.
 *
 * If a user table has the same name as one of Patina's, replicas distinguish the two by internal
 * names (see `own-tables.ts`). For a Corrosion node, the user's table is `machines`, and Patina's
 * is `patina_machines` if the node's schema includes it at all.
 */
import { decodeUniPayload, encodeUniPayload } from "../core/wire/uni-payload.ts";
import type { BroadcastBody } from "../core/wire/types.ts";
import type { Changeset } from "../types.ts";
import type { Zstd } from "../driver/compression/zstd.ts";
import { nameInChanges, nameInFile } from "../store/schema/own-tables.ts";

export class NodeNames {
  readonly #moved: () => ReadonlySet<string>;
  readonly #zstd: Zstd;

  /** `moved` returns the Patina tables whose names are currently taken by user tables. */
  constructor(moved: () => ReadonlySet<string>, zstd: Zstd) {
    this.#moved = moved;
    this.#zstd = zstd;
  }

  /** Whether any table name needs to be translated. */
  get differ(): boolean {
    return this.#moved().size > 0;
  }

  /** Translates a local changeset for sending to a Corrosion node. */
  forNode(changeset: Changeset): Changeset {
    const moved = this.#moved();
    return renamed(changeset, (table) => nameInFile(table, moved));
  }

  /** Translates a changeset received from a Corrosion node. */
  fromNode(changeset: Changeset): Changeset {
    const moved = this.#moved();
    return renamed(changeset, (table) => nameInChanges(table, moved));
  }

  /** Like `forNode`, but for an encoded frame that holds a broadcast or a Plumtree message. */
  frameForNode(frame: Uint8Array): Uint8Array {
    const decoded = decodeUniPayload(frame);
    if (!decoded.ok) return frame;
    const payload = decoded.value;
    if (payload.kind !== "plumtree") {
      return encodeUniPayload({ ...this.#bodyForNode(payload), clusterId: payload.clusterId });
    }
    const { message } = payload;
    if (message.kind !== "gossip") return frame;
    return encodeUniPayload({
      ...payload,
      message: { ...message, body: this.#bodyForNode(message.body) },
    });
  }

  #bodyForNode(body: BroadcastBody): BroadcastBody {
    const plain = body.kind === "change" ? null : this.#zstd.decompress(body.compressed);
    if (plain?.ok === false) return body;
    const changesets = body.kind === "change" ? body.changesets : (plain?.value ?? []);
    return { kind: "change", changesets: changesets.map((one) => this.forNode(one)) };
  }
}

function renamed(changeset: Changeset, nameOf: (table: string) => string): Changeset {
  if (changeset.kind !== "full") return changeset;
  const { changes } = changeset;
  if (changes.every(({ table }) => nameOf(table) === table)) return changeset;
  const { kind, actorId, version, seqs, lastSeq, ts } = changeset;
  const others = changes.map((change) => ({ ...change, table: nameOf(change.table) }));
  return { kind, actorId, version, seqs, lastSeq, ts, changes: others };
}
