import { expect, test } from "vitest";
import { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import type { PeerSession, Task } from "../collection/peer-session.ts";
import { unixMsToNtp64 } from "../hlc.ts";
import { OwnHistory, type TimeSources } from "./own-history.ts";

/** The copy was made after version 2, and an equally old peer has confirmed its versions 3 and 4. */
const OURS = timesOf([10, 20, 60, 70]);
const THEIRS = timesOf([10, 20, 30, 40, 50]);

test.each([0, 2])("OwnHistory finds reused numbers after %i failed requests", (failures) => {
  expect(searchFork(failures)).toMatchObject([
    { kind: "oldCopy", lastCommon: 2, reused: { start: 3, end: 4, forkUnixMs: 30_000 } },
  ]);
});

test("OwnHistory keeps the actor ID if the peer that has revealed the copy returns no timestamps", () => {
  expect(searchFork(Infinity)).toEqual([{ kind: "forkUnknown", peer: "peer", ownHead: 5 }]);
});

/** Returns the outputs after a handshake with a peer whose first sessions fail. */
function searchFork(failures: number): unknown[] {
  const [bookkeeping, outputs] = [new Bookkeeping(), [] as unknown[]];
  bookkeeping.recordComplete("self", { start: 1, end: 4 });
  const history = new OwnHistory({
    actorId: "self",
    sharedHead: 4,
    bookkeeping,
    comparesTimes: true,
    emit: (output) => outputs.push(output),
  });
  const collection = { epoch: 0, digest: 0n, mode: "new" } as const;
  const gaps = { need: new Map(), partialNeed: new Map(), lastClearedTs: null };
  const state = { actorId: "peer", heads: new Map([["self", 5]]), ...gaps, collection };
  history.receive({ kind: "state", state }, 0);
  const session = { request: () => respond({ kind: "times", times: THEIRS }) };
  let visits = 0;
  const sources: TimeSources = {
    nowMs: () => 0,
    isReliable: () => true,
    members: () => [{ id: "peer", addr: "10.0.0.1:8787" }],
    readOwn: () => respond({ value: OURS }),
    visit: (_, work) =>
      ++visits > failures ? work(session as unknown as PeerSession) : respond(false),
  };
  Array.from(history.takeForkSearch(sources) ?? []);
  return outputs;
}

function* respond<Value>(value: Value): Task<Value> {
  yield;
  return value;
}

function timesOf(seconds: readonly number[]) {
  return seconds.map((second, at) => ({ version: at + 1, ts: unixMsToNtp64(second * 1_000) }));
}
