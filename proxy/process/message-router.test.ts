import { expect, test } from "vitest";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { MessageRouter, type Recipients } from "./message-router.ts";

/** Returns a router, and its deliveries as `recipient:kind`. */
function setUp(overrides: Partial<Recipients> = {}, { isStopping = false } = {}) {
  const deliveries: string[] = [];
  const messages: unknown[] = [];
  const receiver = (name: string) => (message: { readonly kind: string }) => {
    deliveries.push(`${name}:${message.kind}`);
    messages.push(message);
  };
  const recipients: Recipients = {
    plane: { handleUpdate: receiver("plane") },
    planes: { send: receiver("planes") },
    table: {
      send: receiver("table"),
      forwardWake: receiver("table"),
      ask: () => Promise.resolve("result"),
    },
    quarantine: null,
    http3Status: null,
    replica: { send: receiver("replica") },
    global: { send: receiver("global") },
    ...overrides,
  };
  const options = { isStopping: () => isStopping, onReplicaStatus: receiver("status") };
  return { router: new MessageRouter(recipients, options), deliveries, messages };
}

function nextIteration(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

const QUERY = { kind: "ask", id: 7, question: { kind: "explain", host: "one.test" } } as const;

test("a reload reaches every thread once", () => {
  const { router, deliveries } = setUp();
  router.reload();
  const recipients = ["replica", "global", "table", "plane", "planes"];
  expect(deliveries).toEqual(recipients.map((name) => `${name}:reload`));
});

test("a change to the quarantine list reaches the routing table's thread and both the regional and the global replica", () => {
  const { router, deliveries } = setUp();
  router.quarantineChanged(NO_QUARANTINE, false);
  expect(deliveries).toEqual(["table:quarantine", "replica:holdVersions", "global:holdVersions"]);
});

test("only the regional replica's status reaches the main thread", () => {
  const { router, deliveries } = setUp();
  router.fromGlobalReplica({ kind: "storeFault", reason: "disk full" });
  router.fromReplica({ kind: "synced" });
  expect(deliveries).toEqual(["status:synced"]);
});

test("the result of a query goes to the replica that sent it", async () => {
  const { router, deliveries, messages } = setUp();
  router.fromGlobalReplica(QUERY);
  await nextIteration();
  expect(deliveries).toEqual(["global:answer"]);
  expect(messages).toEqual([{ kind: "answer", id: 7, value: "result" }]);
});

test.each([
  ["on an agent", null, false],
  [
    "while stopping",
    {
      send: () => undefined,
      forwardWake: () => undefined,
      ask: () => Promise.reject(new Error("exited")),
    },
    true,
  ],
])(
  "a replica's query returns null if the routing table's thread is unavailable (%s)",
  async (_name, table, isStopping) => {
    const { router, messages } = setUp({ table }, { isStopping });
    router.fromReplica(QUERY);
    await nextIteration();
    expect(messages).toEqual([{ kind: "answer", id: 7, value: null }]);
  },
);
