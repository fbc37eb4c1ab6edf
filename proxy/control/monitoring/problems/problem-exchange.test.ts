import { expect, test } from "vitest";
import { DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import { firstProblems, type Problem } from "../../problem.ts";
import { ANNOUNCE_MS, ProblemExchange, SENT_MAX } from "./problem-exchange.ts";

function problemOf(message: string): Problem {
  return { kind: "source", severity: "critical", subject: "worker", message };
}

/** Connects a worker host to an edge. Like the transport, it drops a message that is too large. */
function connect() {
  const link = { nowMs: 0, sent: 0, isLost: (): boolean => false };
  const create = (self: string, peer: () => ProblemExchange) =>
    new ProblemExchange({
      nowMs: () => link.nowMs,
      send(_target, payload) {
        link.sent += 1;
        if (payload.length <= DIRECT_PAYLOAD_BYTES_MAX && !link.isLost())
          peer().receive(self, payload);
      },
    });
  const worker: ProblemExchange = create("worker", () => edge);
  const edge: ProblemExchange = create("edge", () => worker);
  const tick = (count = 1): void => {
    for (let at = 0; at < count; at += 1) {
      link.nowMs += ANNOUNCE_MS;
      worker.announce(["edge"]);
    }
  };
  return { link, worker, edge, tick };
}

test("an edge receives all problems although every fifth message is lost", () => {
  const { link, worker, edge, tick } = connect();
  const problems = Array.from({ length: SENT_MAX }, (_, at) => problemOf(`problem ${at}`));
  link.isLost = () => link.sent % 5 === 0;
  worker.setOwn(problems);
  tick(20);
  expect(edge.remoteProblems()).toEqual(problems);
});

test("unchanged problems cost one message per tick, and a host without problems sends none", () => {
  const { link, worker, edge, tick } = connect();
  const sentDuring = (ticks: number): number => {
    link.sent = 0;
    tick(ticks);
    return link.sent;
  };
  expect(sentDuring(5)).toBe(0);
  worker.setOwn([problemOf("a"), problemOf("b")]);
  tick();
  expect(sentDuring(5)).toBe(5);
  worker.setOwn([]);
  tick();
  expect(edge.remoteProblems()).toEqual([]);
  tick(3);
  expect(sentDuring(5)).toBe(0);
});

test("an edge forgets the problems of a host that has stopped announcing them", () => {
  const { link, worker, edge, tick } = connect();
  worker.setOwn([problemOf("a")]);
  tick();
  link.isLost = () => true;
  tick(3);
  expect(edge.remoteProblems()).toHaveLength(1);
  tick(2);
  expect(edge.remoteProblems()).toEqual([]);
});

test.each(["x", "ü", "\u0001", "😀"])(
  "a long message of %j keeps its location and its fix",
  (filler) => {
    const { worker, edge, tick } = connect();
    worker.setOwn([problemOf(`a.yaml:1: ${filler.repeat(5_000)}; remove it`)]);
    tick();
    expect(edge.remoteProblems()[0]?.message).toMatch(/^a\.yaml:1: .*….*; remove it$/);
  },
);

test("malformed messages leave an edge's list unchanged", () => {
  const { edge } = connect();
  const entry = { type: "entry", digest: "d", index: 0, subject: "s", message: "m" };
  const messages = [
    null,
    entry,
    { type: "announce", digest: "d", count: 1e9 },
    entry,
    { type: "announce", digest: "d", count: 1 },
    { ...entry, index: 1 },
    { ...entry, message: 1 },
  ];
  for (const message of messages) edge.receive("other", Buffer.from(JSON.stringify(message)));
  expect(edge.remoteProblems()).toEqual([]);
});

test("a shortened list counts the omitted problems and names the host that has them", () => {
  expect(
    firstProblems(["a", "b", "c"].map(problemOf), 2, "worker").map(({ message }) => message),
  ).toEqual(["a", "2 more problems are not shown. To list them, run patina status on worker."]);
});
