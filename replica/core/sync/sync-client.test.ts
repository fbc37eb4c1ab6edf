import { describe, expect, test } from "vitest";

import type { ActorId, ApplyOutcome, Changeset, FullChangeset } from "../../types.ts";
import type { SyncState } from "../wire/types.ts";
import { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import { Quarantine } from "../quarantine.ts";
import { Completeness, type Incomplete } from "../recovery/completeness.ts";
import type { SyncClientInput, SyncClientOutput } from "./client-types.ts";
import { SYNC_CLIENT_WAN, type SyncClientConfig } from "./config.ts";
import { SyncClient } from "./sync-client.ts";
import { createPrng } from "#base/prng.ts";

describe("a sync client session", () => {
  test("a session sends its start and clock messages, requests the newest versions first, and ends with FIN", () => {
    const client = new Rig();
    client.startRound([THEM]);
    expect(client.put({ kind: "opened", sessionId: 1 })).toMatchObject([
      { kind: "send", message: { kind: "start", actorId: US, clusterId: 7 } },
      { kind: "send", message: { kind: "clock", ts: 42n } },
    ]);
    client.put(serverMessage(1, { kind: "state", state: stateOf([[A, 250]]) }));
    expect(client.put(serverMessage(1, { kind: "clock", ts: 9n }))).toEqual([
      { kind: "clock", ts: 9n },
      {
        kind: "send",
        sessionId: 1,
        message: {
          kind: "request",
          requests: [
            {
              actorId: A,
              needs: [full(151, 250), full(51, 150), full(1, 50)],
            },
          ],
        },
      },
      { kind: "finish", sessionId: 1 },
    ]);
  });

  test("a session is closed gracefully if the server has nothing that we lack", () => {
    const client = new Rig();
    client.bookkeeping.recordComplete(A, { start: 1, end: 5 });
    client.startRound([THEM]);
    const outputs = client.greet(1, stateOf([[A, 5]]));
    expect(outputs).toContainEqual({ kind: "leave", sessionId: 1 });
    expect(client.client.isRunning).toBe(false);
  });

  test("a session requests our own lost versions during recovery, and reports the highest one that the server has", () => {
    const client = new Rig();
    client.put({ kind: "recoverOwn", isOn: true });
    client.startRound([THEM]);
    const outputs = client.greet(1, stateOf([[US, 5]]));
    expect(outputs).toContainEqual({ kind: "compared", peer: THEM, ownHead: 5 });
    expect(outputs).toContainEqual({
      kind: "send",
      sessionId: 1,
      message: { kind: "request", requests: [{ actorId: US, needs: [full(1, 5)] }] },
    });
  });

  test("during recovery of lost versions, one round opens a session with every member, at most ten at a time", () => {
    const client = new Rig();
    client.put({ kind: "recoverOwn", isOn: true });
    const members = Array.from({ length: 25 }, (_, at) => `${THEM.slice(0, -2)}${at + 10}`);
    client.startRound(members);
    const opened = new Map<number, ActorId>();
    const ended = new Set<number>();
    let atOnceMax = 0;
    for (let sessionId = 1; sessionId <= members.length; sessionId += 1) {
      for (const output of client.log.splice(0)) {
        if (output.kind === "open") opened.set(output.sessionId, output.peer.actorId);
      }
      atOnceMax = Math.max(atOnceMax, opened.size - ended.size);
      client.greet(sessionId, stateOf([[US, 0]]));
      ended.add(sessionId);
    }
    expect(new Set(opened.values())).toEqual(new Set(members));
    expect(opened.size).toBe(members.length);
    expect(atOnceMax).toBeGreaterThan(3);
    expect(atOnceMax).toBeLessThanOrEqual(10);
    expect(client.client.stats.rounds).toBe(1);
    expect(client.client.isRunning).toBe(false);
  });

  test.each(["maxConcurrencyReached", "differentCluster"] as const)(
    "a session is aborted when the server rejects it with %s",
    (reason) => {
      const client = new Rig();
      client.startRound([THEM]);
      client.put({ kind: "opened", sessionId: 1 });
      const outputs = client.put(serverMessage(1, { kind: "rejection", reason }));
      expect(outputs[0]).toEqual({ kind: "abort", sessionId: 1 });
      expect(client.client.isRunning).toBe(false);
    },
  );

  test("a session is aborted if the server sends nothing after the stream opens", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.put({ kind: "opened", sessionId: 1 });
    const outputs = client.tickAt(client.client.deadlineMs());
    expect(outputs).toContainEqual({ kind: "abort", sessionId: 1 });
    expect(client.client.stats.sessionsFailed).toBe(1);
  });

  test("a session is aborted if the server sends a request", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.put({ kind: "opened", sessionId: 1 });
    const outputs = client.put(serverMessage(1, { kind: "request", requests: [] }));
    expect(outputs[0]).toEqual({ kind: "abort", sessionId: 1 });
  });

  test("a session abandons the outstanding versions of an idle server and requests the remaining ones", () => {
    const client = new Rig({ openVersionsStart: 100, openVersionsMax: 100 });
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 150]]));
    const outputs = client.tickAt(client.client.deadlineMs());
    expect(requestedRanges(outputs)).toEqual([[A, 1, 50]]);
  });
});

describe("a sync round with several servers", () => {
  test("requests each version from only one server", () => {
    const client = new Rig({ openVersionsStart: 400 });
    client.startRound([THEM, OTHER]);
    const outputs = [
      ...client.greet(1, stateOf([[A, 1000]])),
      ...client.greet(2, { ...stateOf([[A, 1000]]), actorId: OTHER }),
    ];
    const versions = requestedRanges(outputs).flatMap(([, start, end]) => integers(start, end));
    expect(new Set(versions).size).toBe(versions.length);
  });

  test("requests a broken session's outstanding versions from another server", () => {
    const client = new Rig({ openVersionsStart: 100, openVersionsMax: 200, pieceVersionsMax: 50 });
    client.startRound([THEM, OTHER]);
    client.greet(1, stateOf([[A, 300]]));
    client.greet(2, stateOf([[A, 300]]));
    client.put({ kind: "broken", sessionId: 1 });
    const seen = new Set<number>();
    // The second server responds to every request until all versions have been requested.
    for (let turn = 0; turn < 20; turn += 1) {
      for (const [, start, end] of client.requestedFrom(2)) {
        for (const version of integers(start, end)) {
          if (seen.has(version)) continue;
          seen.add(version);
          client.put(
            serverMessage(2, { kind: "changesets", changesets: [completeVersion(version)] }),
          );
        }
      }
    }
    expect([...seen].sort((a, b) => a - b)).toEqual(integers(1, 300));
  });
});

describe("a member discovered during a sync round", () => {
  test("a newly discovered member joins the round if versions remain to be requested", () => {
    const client = new Rig({ openVersionsStart: 100, openVersionsMax: 100 });
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 1000]]));
    const peers = [THEM, OTHER].map((actorId) => ({ actorId, address: "192.0.2.1:1", ring: 0 }));
    expect(client.put({ kind: "candidates", peers })).toMatchObject([
      { kind: "open", sessionId: 2, peer: { actorId: OTHER } },
    ]);
    expect(client.put({ kind: "candidates", peers })).toEqual([]);
  });

  test("a newly discovered member does not join the round if all versions have been requested", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 10]]));
    const peers = [THEM, OTHER].map((actorId) => ({ actorId, address: "192.0.2.1:1", ring: 0 }));
    expect(client.put({ kind: "candidates", peers })).toEqual([]);
  });
});

describe("sync responses", () => {
  test("responses are batched while the store is busy with the previous batch", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 10]]));
    const first = client.put(responses(1, [10]));
    expect(first).toEqual([{ kind: "apply", batchId: 1, changesets: [completeVersion(10)] }]);
    expect(client.put(responses(1, [9, 8]))).toEqual([]);
    expect(client.apply(1, [completeVersion(10)])).toEqual([
      { kind: "apply", batchId: 2, changesets: [completeVersion(9), completeVersion(8)] },
    ]);
  });

  test("a second batch of responses goes to the store while the first is in flight, but only if it is full", () => {
    const client = new Rig({ applyBatchMax: 3 });
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 10]]));
    client.put(responses(1, [10]));
    expect(client.put(responses(1, [9, 8, 7, 6]))).toMatchObject([{ kind: "apply", batchId: 2 }]);
    expect(client.put(responses(1, [5, 4, 3, 2]))).toEqual([]);
  });

  test("a response that reports a wider range of versions as overwritten (Empty) is trimmed to the requested versions", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 10]]));
    const empty = (end: number): Changeset => ({
      kind: "empty",
      actorId: A,
      versions: { start: 8, end },
      ts: null,
    });
    const outputs = client.put(serverMessage(1, { kind: "changesets", changesets: [empty(5000)] }));
    expect(outputs).toEqual([{ kind: "apply", batchId: 1, changesets: [empty(10)] }]);
  });

  test("responses are dropped if they were not requested or are already known", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 10]]));
    expect(client.put(responses(1, [11]))).toEqual([]);
    client.bookkeeping.recordComplete(A, { start: 10, end: 10 });
    expect(client.put(responses(1, [10]))).toEqual([]);
    expect(client.client.stats.changesetsDropped).toBe(2);
  });
});

describe("a received version with an unrepresentable value", () => {
  const answer = (sessionId: number, version: number): ServerMessage => {
    const { seqs, lastSeq } = completeVersion(version);
    const reason = "text-malformed";
    return serverMessage(sessionId, {
      kind: "unreadable",
      actorId: A,
      version,
      seqs,
      lastSeq,
      reason,
    });
  };

  test("an unreadable version is skipped without affecting the other versions from the same server", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 3]]));
    client.put(responses(1, [3]));
    expect(client.put(answer(1, 2))).toEqual([]);
    expect(client.apply(1, [completeVersion(3)])).toEqual([]);
    expect(client.put(responses(1, [1]))).toMatchObject([{ kind: "apply", batchId: 2 }]);
    client.put({ kind: "finished", sessionId: 1 });
    client.apply(2, [completeVersion(1)]);
    expect(client.client.isRunning).toBe(false);
    expect(client.bookkeeping.gaps(A)).toEqual([{ start: 2, end: 2 }]);
    expect(client.client.stats).toMatchObject({ changesetsUnreadable: 1, sessionsFailed: 0 });
  });

  test("an unreadable version is requested again only with backoff", () => {
    const client = new Rig();
    const hourMs = 3_600_000;
    let asks = 0;
    client.startRound([THEM]);
    for (let sessionId = 1; client.nowMs < 6 * hourMs; sessionId += 1) {
      if (requestedRanges(client.greet(sessionId, stateOf([[A, 1]]))).length > 0) {
        asks += 1;
        client.put(answer(sessionId, 1));
        client.put({ kind: "finished", sessionId });
      }
      expect(client.client.isRunning).toBe(false);
      client.tickAt(client.client.deadlineMs());
    }
    expect(asks).toBeGreaterThan(10);
    expect(asks).toBeLessThan(20);
  });

  test("an unreadable version is ignored if it was not requested", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 1]]));
    expect(client.put(answer(1, 7))).toEqual([]);
    expect(client.client.refusedVersions.size).toBe(0);
  });
});

test("a quarantined version is neither requested nor applied until it is released", () => {
  const client = new Rig();
  client.quarantine.hold([{ actorId: A, version: 2 }]);
  client.startRound([THEM]);
  expect(requestedRanges(client.greet(1, stateOf([[A, 3]])))).toEqual([
    [A, 3, 3],
    [A, 1, 1],
  ]);
  client.quarantine.hold([{ actorId: A, version: 3 }]);
  expect(client.put(responses(1, [3]))).toEqual([]);
  client.quarantine.hold([]);
  expect(client.put(responses(1, [3]))).toMatchObject([
    { kind: "apply", changesets: [completeVersion(3)] },
  ]);
});

describe("sync backpressure", () => {
  test("outstanding versions are limited by a window that grows with each response", () => {
    const client = new Rig({ openVersionsStart: 100, openVersionsMax: 400, pieceVersionsMax: 10 });
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 10_000]]));
    expect(openAfter(client)).toBe(100);
    client.put(responses(1, integers(9901, 10_000).toReversed()));
    const grown = openAfter(client) - 100;
    expect(grown).toBeGreaterThan(100);
    expect(grown).toBeLessThanOrEqual(200);
  });

  test("requests stop above pendingChangesMax, and reading pauses above twice that", () => {
    const client = new Rig({ openVersionsStart: 10, pieceVersionsMax: 10, pendingChangesMax: 20 });
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 1000]]));
    const large = integers(991, 1000).map((version) => completeVersion(version, 5));
    const outputs = client.put(serverMessage(1, { kind: "changesets", changesets: large }));
    expect(requestedRanges(outputs)).toEqual([]);
    expect(outputs).toContainEqual({ kind: "reading", isPaused: true });
    const after = client.apply(1, large);
    expect(after).toContainEqual({ kind: "reading", isPaused: false });
    expect(requestedRanges(after).length).toBeGreaterThan(0);
  });
});

describe("sync rounds", () => {
  test("the delay doubles up to the maximum while rounds receive nothing", () => {
    const client = new Rig();
    client.startRound([THEM]);
    const pauses: number[] = [];
    for (let round = 1; round <= 6; round += 1) {
      client.put({ kind: "openFailed", sessionId: round });
      pauses.push(client.client.deadlineMs() - client.nowMs);
      client.tickAt(client.client.deadlineMs());
    }
    expect(pauses).toEqual([2000, 4000, 8000, 15_000, 15_000, 15_000]);
  });

  test("a round uses one server if the previous one found nothing missing, and several otherwise", () => {
    const client = new Rig();
    client.bookkeeping.recordComplete(A, { start: 1, end: 5 });
    client.startRound([THEM, SECOND, THIRD]);
    const opened = (outputs: readonly SyncClientOutput[]): number[] =>
      outputs.flatMap((output) => (output.kind === "open" ? [output.sessionId] : []));
    expect(opened(client.log)).toEqual([1, 2, 3]);
    for (const sessionId of [1, 2, 3]) client.greet(sessionId, stateOf([[A, 5]]));
    expect(opened(client.tickAt(client.client.deadlineMs()))).toEqual([4]);
    client.put({ kind: "openFailed", sessionId: 4 });
    expect(opened(client.tickAt(client.client.deadlineMs()))).toEqual([5, 6, 7]);
    for (const sessionId of [5, 6, 7]) client.greet(sessionId, stateOf([[A, 5]]));
    client.put({ kind: "hint" });
    expect(opened(client.tickAt(client.client.deadlineMs()))).toEqual([8, 9, 10]);
  });

  test("a single-server round adds more servers as soon as it finds missing versions", () => {
    const client = new Rig();
    client.startRound([THEM, SECOND, THIRD]);
    for (const sessionId of [1, 2, 3]) client.greet(sessionId, stateOf([]));
    client.tickAt(client.client.deadlineMs());
    const outputs = client.greet(4, stateOf([[A, 50_000]]));
    expect(outputs.filter((output) => output.kind === "open")).toHaveLength(2);
  });

  test("a hint that versions are missing starts the next sync round early", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.put({ kind: "openFailed", sessionId: 1 });
    client.put({ kind: "hint" });
    expect(client.client.deadlineMs() - client.nowMs).toBe(SYNC_CLIENT_WAN.hintDelayMs);
  });

  test("a peer that has come back up is preferred over peers that were synced less recently", () => {
    const client = new Rig({ serversMin: 1 });
    client.startRound([THEM]);
    client.greet(1, stateOf([]));
    client.startRound([THEM, SECOND]);
    client.put({ kind: "peerReturned", actorId: THEM });
    const outputs = client.tickAt(client.client.deadlineMs());
    expect(outputs).toMatchObject([{ kind: "open", peer: { actorId: THEM } }]);
  });

  test.each([
    { until: "a session with it has succeeded", succeedsIn: 3, shortPauses: 2 },
    { until: "the catch-up time has passed", succeedsIn: Infinity, shortPauses: 10 },
  ])(
    "a peer that has come back up keeps sync rounds from backing off until $until",
    ({ succeedsIn, shortPauses }) => {
      const client = new Rig();
      client.put({ kind: "peerReturned", actorId: THEM });
      client.startRound([THEM]);
      const pauses = integers(1, 12).map((sessionId) => {
        if (sessionId === succeedsIn) client.greet(sessionId, stateOf([]));
        else client.put({ kind: "openFailed", sessionId });
        const pauseMs = client.client.deadlineMs() - client.nowMs;
        client.tickAt(client.nowMs + pauseMs);
        return pauseMs;
      });
      expect(pauses.filter((ms) => ms === SYNC_CLIENT_WAN.backoffMinMs)).toHaveLength(shortPauses);
    },
  );

  test("a round does not end until everything received has been applied", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 1]]));
    client.put(responses(1, [1]));
    client.put({ kind: "finished", sessionId: 1 });
    expect(client.client.isRunning).toBe(true);
    const outputs = client.apply(1, [completeVersion(1)]);
    expect(outputs).toMatchObject([
      { kind: "notify", event: { kind: "roundFinished", receivedVersions: 1, appliedVersions: 1 } },
    ]);
    expect(client.client.deadlineMs() - client.nowMs).toBe(SYNC_CLIENT_WAN.backoffMinMs);
  });

  test("rejected changesets do not count as progress", () => {
    const client = new Rig();
    client.startRound([THEM]);
    client.greet(1, stateOf([[A, 1]]));
    client.put(responses(1, [1]));
    client.put({ kind: "finished", sessionId: 1 });
    const refused = {
      kind: "refused",
      changeset: completeVersion(1),
      reason: "unknown table",
    } as const;
    client.put({ kind: "applied", batchId: 1, outcomes: [refused] });
    expect(client.client.deadlineMs() - client.nowMs).toBe(2 * SYNC_CLIENT_WAN.backoffMinMs);
  });

  test("no round is scheduled while there are no candidate servers", () => {
    expect(new Rig().client.deadlineMs()).toBe(Number.POSITIVE_INFINITY);
  });
});

describe("the initial sync", () => {
  const BUSY = { kind: "rejection", reason: "maxConcurrencyReached" } as const;

  test("is not completed by another new replica while the peer with the data is busy", () => {
    const client = new Rig({}, { cause: "empty" });
    for (let round = 0; round < 10; round += 1) {
      const [withData, empty] = client.nextRound([THEM, SECOND]);
      client.put(serverMessage(withData!, BUSY));
      client.greet(empty!, stateOf([]));
      expect(client.hasCaughtUp).toBe(false);
    }
    const [withData, empty] = client.nextRound([THEM, SECOND]);
    client.greet(empty!, stateOf([]));
    client.fetch(withData!, [1, 2]);
    expect(client.hasCaughtUp).toBe(true);
  });

  test("is completed if every member is empty, so that a new cluster becomes ready", () => {
    const client = new Rig();
    for (const sessionId of client.nextRound([THEM, SECOND])) client.greet(sessionId!, stateOf([]));
    expect(client.hasCaughtUp).toBe(true);
  });

  test("is not completed while versions from a broken session are missing, even if they leave no gap", () => {
    const client = new Rig();
    const [first, second] = client.nextRound([THEM, SECOND]);
    client.greet(first!, stateOf([[OTHER, 50]]));
    client.fetch(second!, [1, 2]);
    client.put({ kind: "broken", sessionId: first! });
    expect(client.bookkeeping.isLacking()).toBe(false);
    expect(client.hasCaughtUp).toBe(false);
    for (let round = 0; round < 10; round += 1) {
      const [failing, lagging] = client.nextRound([THEM, SECOND]);
      client.put({ kind: "openFailed", sessionId: failing! });
      client.greet(lagging!, stateOf([[A, 2]]));
      expect(client.hasCaughtUp).toBe(false);
    }
    expect(client.client.offers.countAboveHeads()).toBe(50);
  });

  test("does not wait for versions that only a former member had", () => {
    const client = new Rig();
    const [first] = client.nextRound([THEM]);
    client.greet(first!, stateOf([[A, 50]]));
    client.put({ kind: "broken", sessionId: first! });
    client.greet(client.nextRound([SECOND])[0]!, stateOf([]));
    expect(client.hasCaughtUp).toBe(true);
    expect(client.client.offers.countAboveHeads()).toBe(0);
  });

  test("requests versions that a server omits from its response again, until a round makes no progress", () => {
    const client = new Rig();
    client.fetch(client.nextRound([THEM])[0]!, [1, 2], 5);
    expect(client.hasCaughtUp).toBe(false);
    client.fetch(client.nextRound([THEM])[0]!, [], 5);
    expect(client.hasCaughtUp).toBe(true);
  });

  test("is not completed by a round whose changes the store failed to write", () => {
    const client = new Rig();
    const [sessionId] = client.nextRound([THEM]);
    client.greet(sessionId!, stateOf([[A, 1]]));
    client.put(responses(sessionId!, [1]));
    client.put({ kind: "finished", sessionId: sessionId! });
    client.put({ kind: "applied", batchId: 1, outcomes: [] });
    expect(client.hasCaughtUp).toBe(false);
    client.fetch(client.nextRound([THEM])[0]!, [1]);
    expect(client.hasCaughtUp).toBe(true);
  });

  test("retries an unreachable member three times if versions are missing, and then completes", () => {
    const client = new Rig();
    client.bookkeeping.recordComplete(THEM, { start: 5, end: 5 });
    const results = integers(1, 4).map(() => {
      const [failing, empty] = client.nextRound([THEM, SECOND]);
      client.put({ kind: "openFailed", sessionId: failing! });
      client.greet(empty!, stateOf([]));
      return client.hasCaughtUp;
    });
    expect(results).toEqual([false, false, false, true]);
  });

  test("ignores an unreachable member whose writes have arrived through another", () => {
    const client = new Rig();
    const [failing, working] = client.nextRound([A, SECOND]);
    client.put({ kind: "openFailed", sessionId: failing! });
    client.fetch(working!, [1]);
    expect(client.hasCaughtUp).toBe(true);
  });

  test("counts each offered version once in its backlog, including those that were not requested yet", () => {
    const client = new Rig();
    const [first, second] = client.nextRound([THEM, SECOND]);
    client.greet(first!, stateOf([[A, 70_000]]));
    client.greet(
      second!,
      stateOf([
        [A, 60_000],
        [OTHER, 5],
      ]),
    );
    expect(client.client.offers.countAboveHeads()).toBe(70_005);
    client.bookkeeping.recordComplete(A, { start: 69_001, end: 70_000 });
    expect(client.client.offers.countAboveHeads()).toBe(5);
  });
});

const US = "11111111-0000-4000-8000-000000000000";
const THEM = "22222222-0000-4000-8000-000000000000";
const SECOND = "22222222-0000-4000-8000-00000000000e";
const THIRD = "22222222-0000-4000-8000-00000000000f";
const OTHER = "33333333-0000-4000-8000-000000000000";
const A = "aaaaaaaa-0000-4000-8000-000000000000";

/** Drives a sync client with its own bookkeeping and clock, and records its outputs. */
class Rig {
  readonly bookkeeping = new Bookkeeping();
  readonly quarantine = new Quarantine();
  readonly client: SyncClient;
  nowMs = 1000;
  readonly log: SyncClientOutput[] = [];

  constructor(config: Partial<SyncClientConfig> = {}, incomplete: Incomplete | null = null) {
    const stored = { incomplete, reused: null };
    this.client = new SyncClient({
      completeness: new Completeness({ actorId: US, bookkeeping: this.bookkeeping, stored }),
      identity: { actorId: US, clusterId: 7 },
      config: { ...SYNC_CLIENT_WAN, ...config },
      bookkeeping: this.bookkeeping,
      quarantine: this.quarantine,
      prng: createPrng(1),
      stamp: () => 42n,
    });
  }

  put(input: SyncClientInput): SyncClientOutput[] {
    this.client.handle(input, this.nowMs);
    const outputs = this.client.drain();
    this.log.push(...outputs);
    return outputs.filter(
      (output) => output.kind !== "notify" || output.event.kind === "roundFinished",
    );
  }

  tickAt(atMs: number): SyncClientOutput[] {
    this.nowMs = atMs;
    return this.put({ kind: "tick" });
  }

  startRound(actorIds: readonly ActorId[]): void {
    const peers = actorIds.map((actorId) => ({ actorId, address: "192.0.2.1:1", ring: 0 }));
    this.put({ kind: "candidates", peers });
    this.put({ kind: "tick" });
  }

  /** Starts the next round, and returns the session ID for each server. */
  nextRound(actorIds: readonly ActorId[]): (number | undefined)[] {
    if (this.log.length > 0) this.nowMs = this.client.deadlineMs();
    this.log.length = 0;
    this.startRound(actorIds);
    const opened = this.log.filter((output) => output.kind === "open");
    return actorIds.map((id) => opened.find(({ peer }) => peer.actorId === id)?.sessionId);
  }

  /** The result of the latest round, or undefined if it has not finished. */
  get hasCaughtUp(): boolean | undefined {
    const events = this.log.flatMap((output) => (output.kind === "notify" ? [output.event] : []));
    return events.findLast((event) => event.kind === "roundFinished")?.hasCaughtUp;
  }

  /** Completes a session whose server offers `A` up to `head` and sends `versions`, and stores them. */
  fetch(sessionId: number, versions: readonly number[], head = versions.length): void {
    this.greet(sessionId, stateOf([[A, head]]));
    const outputs = [
      ...this.put(responses(sessionId, versions)),
      ...this.put({ kind: "finished", sessionId }),
    ];
    for (const output of outputs) {
      if (output.kind === "apply") this.apply(output.batchId, output.changesets);
    }
  }

  greet(sessionId: number, state: SyncState): SyncClientOutput[] {
    this.put({ kind: "opened", sessionId });
    this.put(serverMessage(sessionId, { kind: "state", state }));
    return this.put(serverMessage(sessionId, { kind: "clock", ts: 1n }));
  }

  apply(batchId: number, changesets: readonly Changeset[]): SyncClientOutput[] {
    const outcomes = changesets.map((changeset): ApplyOutcome => ({
      kind: "applied",
      changeset,
      rowsChanged: 1,
    }));
    for (const outcome of outcomes) this.bookkeeping.follow(outcome);
    return this.put({ kind: "applied", batchId, outcomes });
  }

  requestedFrom(sessionId: number): [ActorId, number, number][] {
    return requestedRanges(
      this.log.filter((output) => output.kind === "send" && output.sessionId === sessionId),
    );
  }
}

type ServerMessage = Extract<SyncClientInput, { kind: "message" }>;

function serverMessage(sessionId: number, message: ServerMessage["message"]): ServerMessage {
  return { kind: "message", sessionId, message };
}

function responses(sessionId: number, versions: readonly number[]): ServerMessage {
  return serverMessage(sessionId, {
    kind: "changesets",
    changesets: versions.map((each) => completeVersion(each)),
  });
}

function completeVersion(version: number, rows = 1): FullChangeset {
  const changes = Array.from({ length: rows }, (_, seq) => ({
    table: "t",
    pk: new Uint8Array([1, 9, version & 255]),
    cid: "v",
    val: "x",
    colVersion: 1,
    seq,
    cl: 1,
  }));
  const lastSeq = rows - 1;
  const seqs = { start: 0, end: lastSeq };
  return { kind: "full", actorId: A, version, changes, seqs, lastSeq, ts: 1n };
}

function stateOf(heads: readonly (readonly [ActorId, number])[]): SyncState {
  return { ...new Bookkeeping().syncState(THEM), heads: new Map(heads) };
}

function full(start: number, end: number): unknown {
  return { kind: "full", versions: { start, end } };
}

function requestedRanges(outputs: readonly SyncClientOutput[]): [ActorId, number, number][] {
  const found: [ActorId, number, number][] = [];
  for (const output of outputs) {
    if (output.kind !== "send" || output.message.kind !== "request") continue;
    for (const { actorId, needs } of output.message.requests) {
      for (const need of needs) {
        if (need.kind === "full") found.push([actorId, need.versions.start, need.versions.end]);
      }
    }
  }
  return found;
}

function openAfter(rig: Rig): number {
  return rig.requestedFrom(1).reduce((total, [, start, end]) => total + end - start + 1, 0);
}

function integers(start: number, end: number): number[] {
  return Array.from({ length: end - start + 1 }, (_, at) => start + at);
}
