import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { DirectMessages } from "#replica/types.ts";
import type { RoutingObstacle } from "#routing/pick/explanation.ts";
import { DRAIN_TOPIC, type Poll } from "./drain-message.ts";
import { EdgeReports } from "./edge-reports.ts";
import { type DrainResult, MachineDrains, type MachineDrainsOptions } from "./machine-drains.ts";

test("lost drain polls are repeated until every edge has reported zero requests in flight", async () => {
  const { worker, hosts, network } = createCluster(["a", "b"]);
  const counts = [2, 1, 0];
  hosts.get("b")!.count = () => counts.shift() ?? 0;
  network.drops = 3;
  expect(statesOf(await worker.wait("m", NEVER))).toBe("drained: a drained, b drained");
  expect(counts).toEqual([]);
});

test("a drain ends with the last edge's report of zero, without waiting for the next poll", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const { worker, hosts } = createCluster(["a", "b"]);
  const counts = [1, 0];
  hosts.get("b")!.count = () => counts.shift() ?? 0;
  const onResult = vi.fn();
  void worker.wait("m", NEVER).then(onResult);
  await vi.advanceTimersByTimeAsync(19);
  expect([counts, onResult.mock.calls]).toEqual([[0], []]);
  await vi.advanceTimersByTimeAsync(1);
  expect(onResult).toHaveBeenCalledWith(expect.objectContaining({ isDrained: true }));
});

test("an edge that knows only of an earlier cordon (closure to new requests) of the machine does not confirm the drain", async () => {
  const { worker, hosts } = createCluster(["a"]);
  hosts.get("a")!.cordonedAtMs = 1;
  expect(statesOf(await worker.wait("m", AbortSignal.timeout(1)))).toBe("waiting: a unsure");
});

test("a drain skips an edge that is down, unless no edge can be reached", async () => {
  const { worker, hosts } = createCluster(["a", "b"]);
  hosts.delete("a");
  expect(statesOf(await worker.wait("m", NEVER))).toBe("drained: a down, b drained");
  hosts.delete("b");
  expect(statesOf(await worker.wait("m", AbortSignal.abort()))).toBe("waiting: a down, b down");
});

test("a drain waits for an edge that has no row in nodes", async () => {
  const { worker, hosts } = createCluster(["a"], ["a", "b"]);
  const counts = [2, 1, 0];
  hosts.get("b")!.count = () => counts.shift() ?? 0;
  expect(statesOf(await worker.wait("m", NEVER))).toBe("drained: a drained, b drained");
  expect(counts).toEqual([]);
});

test("an edge counts its own requests when it drains one of its machines", async () => {
  const { hosts } = createCluster(["a"]);
  expect(statesOf(await hosts.get("a")!.drains.wait("m", NEVER))).toBe("drained: a drained");
});

test("a machine is routed once every affected edge can use it, and at least one can", async () => {
  const { worker, hosts } = createCluster(["a", "b"]);
  const wait = async () => statesOf(await worker.wait("m", AbortSignal.timeout(1), "routed"));
  hosts.get("a")!.obstacle = { reason: "a check is not passing" };
  expect(await wait()).toBe("waiting: a unsure, b drained");
  hosts.get("a")!.obstacle = { reason: "the address is loopback", isUnaffected: true };
  // The response to the previous wait's last poll may still arrive, so this wait can need a second poll.
  expect(statesOf(await worker.wait("m", NEVER, "routed"))).toBe("drained: a down, b drained");
  hosts.get("b")!.obstacle = hosts.get("a")!.obstacle;
  expect(await wait()).toBe("waiting: a down, b down");
});

test("a report that omits the goal does not confirm it", async () => {
  const { worker, hosts } = createCluster(["a"]);
  const report = DRAIN_TOPIC.response.encode({
    kind: "report",
    machineId: "m",
    cordonedAtMs: 0,
    inFlight: 0,
  });
  hosts.get("a")!.receive = () => hosts.get("worker")!.receive("a", report);
  const result = await worker.wait("m", AbortSignal.timeout(1), "routed");
  expect(statesOf(result)).toBe("waiting: a silent");
});

test.each([
  ["DRAIN_CANCELLED", (host: Host) => (host.cordonedAtMs = undefined)],
  ["DRAIN_CLOSED", (host: Host) => host.drains.close()],
])("a drain that is interrupted fails with %s", async (code, interrupt) => {
  const { worker, hosts } = createCluster(["a"]);
  hosts.get("a")!.count = () => {
    interrupt(hosts.get("worker")!);
    return 0;
  };
  await expect(worker.wait("m", NEVER)).rejects.toMatchObject({ code });
});

test.each([
  "",
  "[]",
  '{"kind":"later","machineId":"m","cordonedAtMs":1}',
  '{"kind":"report","machineId":"m","cordonedAtMs":1}',
  '{"kind":"report","machineId":"m","cordonedAtMs":1,"inFlight":-1}',
])("the message %j is ignored", (text) => {
  expect(DRAIN_TOPIC.request.decode(Buffer.from(text))).toBeUndefined();
  expect(DRAIN_TOPIC.response.decode(Buffer.from(text))).toBeUndefined();
});

interface Host {
  drains: MachineDrains;
  cordonedAtMs: number | undefined;
  count: () => number;
  obstacle: RoutingObstacle;
  receive: Parameters<DirectMessages["listen"]>[1];
}

function createCluster(edges: readonly string[], unlisted: readonly string[] = []) {
  const hosts = new Map<string, Host>();
  const network = { drops: 0 };
  const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
  for (const id of new Set(["worker", ...edges, ...unlisted])) {
    const host = { cordonedAtMs: 2, count: () => 0, obstacle: {} } as Host;
    const store = {
      actorId: id,
      getObject: () => Promise.resolve({ cordonedAtMs: host.cordonedAtMs }),
      listObjects: () => Promise.resolve(edges.map((id) => ({ id, actorId: id, kind: "edge" }))),
    } as unknown as MachineDrainsOptions["store"];
    const direct: DirectMessages = {
      members: () => [...hosts.keys()],
      send: (target, _topic, payload) => {
        if (network.drops-- <= 0) hosts.get(target)?.receive(id, payload);
        return hosts.has(target);
      },
      listen: (_topic, handler) => {
        host.receive = handler;
        return () => undefined;
      },
    };
    const reports = new EdgeReports({
      store,
      versions: { wait: () => Promise.resolve({ reached: "table", quarantined: [] }) },
      countInFlight: () => Promise.resolve({ inFlight: host.count(), streams: 0 }),
      queryEdge: ({ kind }) => Promise.resolve((kind === "save" || host.obstacle) as never),
    });
    const listUnlistedEdges = () => unlisted.map((id) => [id, id] as const);
    const report = (poll: Poll) => reports.report(poll);
    host.drains = new MachineDrains({ listUnlistedEdges, store, direct, log, report });
    hosts.set(id, host);
  }
  return { worker: hosts.get("worker")!.drains, hosts, network };
}

function statesOf({ isDrained, edges }: DrainResult): string {
  const states = edges.map(({ node, state }) => `${node} ${state}`).join(", ");
  return `${isDrained ? "drained" : "waiting"}: ${states}`;
}

const NEVER = new AbortController().signal;
