/** Tests a worker host's queries against an edge's real routing table, over an in-memory network. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { guardToId } from "#model/rows/route-guards.ts";
import { protect } from "#model/settings/protected-settings.ts";
import type { DirectMessages } from "#replica/types.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { rowOf, rowsEvent, settingsRow } from "#routing/rows-fixture.ts";
import type { QueryEdge } from "../../../table-builder/edge-query.ts";
import { lookUp } from "../../../table-builder/admin-answers.ts";
import { type Claim, OtherRegions, type OtherRegionsOptions } from "./other-regions.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const UNVERIFIED = { code: "TOKEN_UNVERIFIED" };
const TAKEN = { app: "shop", hostname: "login.bank.test" };

test.each<[Claim, boolean]>([
  [TAKEN, true],
  [{ app: "shop", hostname: "*.bank.test" }, true],
  ...["a.b.eu.test", "*.eu.test", "**.b.eu.test", "*"].map((hostname): [Claim, boolean] => [
    { app: "shop", hostname },
    true,
  ]),
  [{ app: "shop", hostname: "**.bank.test" }, false],
  [{ app: "bank", hostname: "login.bank.test" }, false],
  [{ app: "shop", hostname: "shop.test" }, false],
  [{ app: "bank", hostname: "" }, true],
  [{ app: "wiki", hostname: "" }, true],
  [{ app: "gone", hostname: "" }, true],
  [{ app: "blog", hostname: "" }, false],
  [{ app: "shop", hostname: "" }, false],
])("a worker host and an edge both find that %j is taken: %s", async (claim, isTaken) => {
  const cluster = new Cluster();
  const [edge, worker] = [cluster.add("edge", "regional"), cluster.add("worker", "worker")];
  expect([await edge.isTaken(claim), await worker.isTaken(claim)]).toEqual([isTaken, isTaken]);
});

test("a worker host retries a lost query, and skips an edge of version 0.1", async () => {
  const cluster = new Cluster();
  cluster.edges.push("old");
  cluster.add("edge", "regional");
  cluster.lossesLeft = 3;
  expect(await settled(cluster.add("worker", "worker").isTaken(TAKEN))).toBe(true);
});

test("a worker host that knows that the platform is one cluster allows a claim while no edge responds", async () => {
  const cluster = new Cluster();
  cluster.add("edge", "single");
  const worker = cluster.add("worker", "worker");
  expect(await worker.isTaken(TAKEN)).toBe(false);
  cluster.lossesLeft = Infinity;
  expect(await settled(worker.isTaken(TAKEN))).toBe(false);
  expect(await settled(worker.isTaken({ ...TAKEN, rules: ["ip_allow"] }))).toMatchObject(
    UNVERIFIED,
  );
});

test("a worker host in a single cluster rejects a custom domain while no edge responds", async () => {
  const cluster = new Cluster();
  cluster.add("edge", "single");
  const worker = cluster.add("worker", "worker");
  const claim = { ...TAKEN, isContested: true };
  expect(await worker.isTaken(claim)).toBe(false);
  cluster.lossesLeft = Infinity;
  expect(await settled(worker.isTaken(claim))).toMatchObject(UNVERIFIED);
});

test("a worker host rejects a claim if no edge has responded since it started", async () => {
  const cluster = new Cluster();
  cluster.add("edge", "regional");
  cluster.lossesLeft = Infinity;
  expect(await settled(cluster.add("worker", "worker").isTaken(TAKEN))).toMatchObject(UNVERIFIED);
});

test("a worker host that knows no edge rejects a claim until it has caught up, and then logs it", async () => {
  const cluster = new Cluster();
  const worker = cluster.add("worker", "worker");
  cluster.isCatchingUp = true;
  expect(await settled(worker.isTaken(TAKEN))).toMatchObject(UNVERIFIED);
  cluster.isCatchingUp = false;
  expect(await worker.isTaken(TAKEN)).toBe(false);
  expect(cluster.logged).toEqual([expect.stringContaining("token-write-unchecked")]);
});

test.each<[string, (cluster: Cluster) => void]>([
  ["has not received the edge's row", (cluster) => (cluster.isCatchingUp = true)],
  ["has not found the edge by gossip", (cluster) => (cluster.hasMembers = false)],
  ["gets no response from the edge", (cluster) => (cluster.lossesLeft = Infinity)],
])("a claim waits for a verdict while a worker host %s", async (_, interrupt) => {
  const cluster = new Cluster();
  cluster.add("edge", "regional");
  interrupt(cluster);
  const result = cluster.add("worker", "worker").isTaken(TAKEN);
  const recovered = { isCatchingUp: false, hasMembers: true, lossesLeft: 0 };
  setTimeout(() => Object.assign(cluster, recovered), 4_000);
  expect(await settled(result)).toBe(true);
});

test.each(["single", "regional"] as const)(
  "an access rule is taken if a %s edge has a default for it",
  async (role) => {
    const cluster = new Cluster();
    for (const host of [cluster.add("edge", role), cluster.add("worker", "worker")]) {
      const isTaken = (rule: string) => host.isTaken({ app: "bank", hostname: "", rules: [rule] });
      expect([await isTaken("ip_allow"), await isTaken("ip_deny")]).toEqual([true, false]);
    }
  },
);

test("a worker host learns an edge's defaults, and remembers them while no edge responds", async () => {
  const cluster = new Cluster();
  const worker = cluster.add("worker", "worker");
  const hasDefault = (name: string) => settled(worker.hasEdgeDefault(["via", name]));
  expect(await hasDefault("ip_allow")).toBe(false);
  cluster.add("edge", "single");
  expect([await hasDefault("ip_allow"), await hasDefault("ip_deny")]).toEqual([true, false]);
  cluster.lossesLeft = Infinity;
  expect([await hasDefault("ip_allow"), await hasDefault("ip_deny")]).toEqual([true, false]);
});

test("a worker host that knows of other regions rejects a claim while no edge responds", async () => {
  const cluster = new Cluster();
  cluster.add("edge", "regional");
  const worker = cluster.add("worker", "worker");
  await worker.isTaken(TAKEN);
  cluster.lossesLeft = Infinity;
  expect(await settled(worker.isTaken(TAKEN))).toMatchObject({ code: "TOKEN_UNVERIFIED" });
});

class Cluster {
  readonly edges: string[] = [];
  readonly logged: string[] = [];
  lossesLeft = 0;
  isCatchingUp = false;
  hasMembers = true;
  readonly #handlers = new Map<string, Parameters<DirectMessages["listen"]>[1]>();
  readonly #table = new RoutingTable({ standpoint: { region: "ams" } });

  constructor() {
    const global = [
      rowOf("hostnames", ["*.bank.test"], { hostname: "*.bank.test", app_id: "bank" }),
      ...["**.eu.test", "*"].map((hostname) =>
        rowOf("hostnames", [hostname], { hostname, app_id: "bank" }),
      ),
      settingsRow({ basic_auth: ["ann:hash"] }, "bank"),
      settingsRow({ routes: [{ upstream_host: "in.test" }] }, "wiki"),
      settingsRow({ via: true }, "blog"),
      settingsRow(
        protect({}, ["ip_allow"]),
        guardToId({ appId: "gone", kind: "deleted", id: "" }, "ip_allow"),
      ),
    ];
    this.#table.apply(rowsEvent(global), 1);
  }

  add(actorId: string, role: OtherRegionsOptions["role"]): OtherRegions {
    if (role !== "worker") this.edges.push(actorId);
    return new OtherRegions({
      role,
      defaultNames: role === "worker" ? [] : ["ip_allow"],
      isCatchingUp: () => this.isCatchingUp,
      direct: {
        members: () => (this.hasMembers ? this.edges : []),
        send: (target, _topic, payload) => {
          if (this.lossesLeft-- <= 0) this.#handlers.get(target)?.(actorId, payload);
          return true;
        },
        listen: (_topic, handler) => {
          this.#handlers.set(actorId, handler);
          return () => void this.#handlers.delete(actorId);
        },
      },
      listEdges: async () => (this.isCatchingUp ? [] : this.edges).map((one) => ({ actorId: one })),
      queryEdge: (async (query) =>
        query.kind === "globalClaims" && lookUp(this.#table, query, 0)) as QueryEdge,
      log: createLogger({
        level: "warn",
        write: (line) => void this.logged.push(line),
        nowMs: () => 0,
      }),
    });
  }
}

/** Lets all retries run, and returns the promise's value or error. */
async function settled(promise: Promise<boolean>): Promise<unknown> {
  const result = promise.catch((error: unknown) => error);
  await vi.advanceTimersByTimeAsync(7_000);
  return result;
}
