import { expect, test } from "vitest";
import { ACTOR_A } from "#tests/support/wire-fixtures.ts";
import type { PlumtreeMessage, UniPayload } from "../core/wire/types.ts";
import { decodeUniPayload, encodeUniPayload } from "../core/wire/uni-payload.ts";
import type { FullChangeset } from "../types.ts";
import { Zstd } from "../driver/compression/zstd.ts";
import { NodeNames } from "./node-names.ts";

const zstd = new Zstd({ isEnabled: true, level: 3, folder: null, file: null });
const names = new NodeNames(() => new Set(["machines"]), zstd);

test("for a Corrosion node, the user table gets its plain name and Patina's table its reserved name", () => {
  const ours = changesetOf("machines", "user.machines", "user.Machines", "nodes", "t");
  const theirs = changesetOf("patina_machines", "machines", "Machines", "nodes", "t");
  expect(names.forNode(ours)).toEqual(theirs);
  expect(names.fromNode(theirs)).toEqual(ours);
});

test("frameForNode renames tables in plain, compressed and Plumtree frames", () => {
  const ours = changesetOf("machines", "user.machines");
  const [plain, there] = [ours, changesetOf("patina_machines", "machines")].map(
    (changeset) => ({ kind: "change", changesets: [changeset] }) as const,
  );
  const compressed = { kind: "compressedChange", compressed: zstd.compressChange(LONG)! } as const;
  const gossip = {
    kind: "gossip",
    round: 2,
    sender: ACTOR_A,
    id: { kind: "full", actorId: ACTOR_A, version: 1, seqs: ours.seqs, lastSeq: ours.lastSeq },
  } as const;
  const cases: [UniPayload, UniPayload][] = [
    [
      { ...plain!, clusterId: 3 },
      { ...there!, clusterId: 3 },
    ],
    [
      { ...compressed, clusterId: 3 },
      { kind: "change", changesets: [names.forNode(LONG)], clusterId: 3 },
    ],
    [inTree({ ...gossip, body: plain! }), inTree({ ...gossip, body: there! })],
  ];
  for (const [payload, expected] of cases) {
    const frame = names.frameForNode(encodeUniPayload(payload));
    expect(decodeUniPayload(frame)).toEqual({ ok: true, value: expected });
  }
  const prune = encodeUniPayload(inTree({ kind: "prune", sender: ACTOR_A, triggeredBy: null }));
  expect(names.frameForNode(prune)).toBe(prune);
});

/** A changeset large enough to be compressed. */
const LONG = changesetOf(...Array.from({ length: 50 }, () => "user.machines"));

function inTree(message: PlumtreeMessage): UniPayload {
  return { kind: "plumtree", message, clusterId: 3 };
}

/** Returns a changeset with one change in each of `tables`. */
function changesetOf(...tables: string[]): FullChangeset {
  const changes = tables.map((table, seq) => ({
    table,
    pk: Uint8Array.of(1, 0x0b, 1, 0x61),
    cid: "state",
    val: "started",
    colVersion: 1,
    seq,
    cl: 1,
  }));
  const lastSeq = changes.length - 1;
  const seqs = { start: 0, end: lastSeq };
  return { kind: "full", actorId: ACTOR_A, version: 1, changes, seqs, lastSeq, ts: 16n };
}
