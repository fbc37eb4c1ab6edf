import { expect, test } from "vitest";
import { chunkVersion } from "../../core/wire/chunker.ts";
import { packKey } from "../../core/wire/packed-key.ts";
import { encodeBody, encodeBroadcast } from "../../core/wire/uni-payload.ts";
import type { ColumnChange, FullChangeset } from "../../types.ts";
import { packTransactionResult, unpackCommit, unpackResults } from "./store-messages.ts";

test.each([
  [1, 1],
  [17, 1],
  [300, 3],
])(
  "a transaction result with %i rows in %i changesets survives packing and transfer to another thread",
  (rows, chunks) => {
    const results = Array.from({ length: rows }, (_, at) => ({ rowsAffected: at, timeMs: at / 8 }));
    const version = { version: 3, lastSeq: 2 * rows - 1, ts: 2n ** 63n };
    const changes = results.flatMap((_, row) => changesOf(row));
    const changesets = chunkVersion({ ...version, actorId: ACTOR, changes });
    expect(changesets).toHaveLength(chunks);
    const sent = packTransactionResult({ results, timeMs: 1, commit: { ...version, changesets } });
    const answer = structuredClone(sent);
    expect(unpackResults(answer.results)).toEqual(results);
    expect(unpackCommit(answer.commit)?.changesets.map(seenOf)).toEqual(changesets.map(seenOf));
  },
);

function changesOf(row: number): ColumnChange[] {
  const shared = { table: "t", pk: packKey([`é${row}`]), colVersion: 1, cl: 1 };
  return [
    { ...shared, cid: "a", val: -BigInt(row), seq: 2 * row },
    { ...shared, cid: "b", val: Uint8Array.of(0, 255, row), seq: 2 * row + 1 },
  ];
}

/** Returns the parts of a changeset that the replica thread uses. */
function seenOf(changeset: FullChangeset): unknown {
  const { changes, seqs } = changeset;
  return { changes, seqs, frame: encodeBroadcast(changeset, 7), body: encodeBody(changeset) };
}

const ACTOR = "0a1b2c3d-0000-4000-8000-000000000001";
