/**
 * Runs grpc-go and Go's net/http through scenarios that have broken other proxies (see
 * go-peer/scenarios.go). Each scenario also runs without the edge, to confirm that the expected
 * result is the peers' own behaviour.
 */
import { describe, expect, test, type TestContext } from "vitest";
import { startRelay } from "#bench/proxy/delaying-relay.ts";
import { outputOf } from "../http2/real-clients.ts";
import { useEdge, type Upstream } from "./edge.ts";
import { need, startServer } from "./peers.ts";

const edge = useEdge();

describe.for(["without the edge", "through the edge"])("%s", (route) => {
  /** Starts a server and returns the port to which the client connects. */
  async function serve(
    context: TestContext,
    args: readonly string[] = ["grpc-server"],
  ): Promise<number> {
    const upstream = await startGoServer(context, args);
    if (route === "without the edge") return upstream.port;
    await edge.routeTo(upstream);
    return edge.port;
  }

  test("a quiet stream survives another client's cancelled calls", async (context) => {
    const port = await serve(context);
    expect(await runScenario(context, "cancellations", port)).toEqual({ OK: 1 });
  });

  test.for([1, 4, 10, 32])(
    "bursts of 50 calls succeed when the server allows %i streams",
    async (limit, context) => {
      const port = await serve(context, ["grpc-server", `-max-streams=${limit}`]);
      expect(await runScenario(context, "bursts", port)).toEqual({ OK: 100 });
    },
  );

  test("a call succeeds when net/http sends a content-length and the status in a trailer", async (context) => {
    const port = await serve(context, ["http-server"]);
    expect(await runScenario(context, "call", port)).toEqual({ OK: 1 });
  });

  // A proxy may drop a trailer whose name it reserves, so only the status is checked.
  test.for(["x-request-id", "traceparent"])(
    "a call succeeds with the trailer %s",
    async (name, context) => {
      const port = await serve(context);
      const headers = { "x-trailer": name, "x-trailer-bytes": "32" };
      expect(await runScenario(context, "call", port, headers)).toMatchObject({ OK: 1 });
    },
  );

  test.for([100, 7_000, 20_000])(
    "a trailer of %i bytes reaches the client",
    async (bytes, context) => {
      const port = await serve(context);
      const headers = { "x-trailer": "x-details", "x-trailer-bytes": String(bytes) };
      expect(await runScenario(context, "call", port, headers)).toEqual({
        OK: 1,
        [`trailer of ${bytes} bytes`]: 1,
      });
    },
  );

  test("unary calls do not expire before their deadline", async (context) => {
    const port = await serve(context);
    expect(await runScenario(context, "unary-deadline", port)).toEqual({ DeadlineExceeded: 10 });
  });

  test("streams that expire after a response end with DEADLINE_EXCEEDED", async (context) => {
    const port = await serve(context);
    expect(await runScenario(context, "stream-deadline", port)).toEqual({ DeadlineExceeded: 10 });
  });

  test("a stream ends with UNAVAILABLE when its server exits", async (context) => {
    const port = await serve(context);
    const outcomes = await runScenario(context, "two-messages", port, { "x-exit-after": "1" });
    expect(outcomes).toEqual({ OK: 1, Unavailable: 1 });
  });

  test("a call succeeds while 40 uploads on its connection are stalled", async (context) => {
    const port = await serve(context);
    expect(await runScenario(context, "stalled-uploads", port)).toEqual({ OK: 1 });
  });
});

test.for(["large-message", "small-messages"])(
  "uploading 20 MB to a slow server (%s) costs the edge about as much CPU as an upload without backpressure",
  async (scenario, context) => {
    const cpuMsOf = async (name: string, port: number, outcomes: unknown): Promise<number> => {
      const beforeMs = edge.cpuMs();
      expect(await runScenario(context, name, port)).toEqual(outcomes);
      return edge.cpuMs() - beforeMs;
    };
    await edge.routeTo(await startGoServer(context, ["grpc-server"]));
    const baselineMs = await cpuMsOf("lockstep-upload", edge.port, { OK: 1 });

    await edge.routeTo(await startGoServer(context, ["grpc-server", "-read-rate=4000000"]));
    // The edge enlarges its flow-control windows, and so buffers megabytes, only for a distant client.
    await using relay = await startRelay(edge.port, 40);
    const received = { "16000000 bytes received": 1, "20000000 bytes received": 1 };
    const slowMs = await cpuMsOf(scenario, relay.port, received);
    expect(slowMs).toBeLessThan(3 * baselineMs);
  },
);

describe("with an idle timeout of one second", () => {
  const impatientEdge = useEdge({ tunnel_idle_timeout_ms: 1_000, response_timeout_ms: 1_000 });

  test("a call with a longer grpc-timeout can be silent for three seconds", async (context) => {
    await impatientEdge.routeTo(await startGoServer(context, ["grpc-server"]));
    expect(await runScenario(context, "call", impatientEdge.port, { "x-delay": "3s" })).toEqual({
      OK: 1,
    });
  });
});

async function startGoServer(context: TestContext, args: readonly string[]): Promise<Upstream> {
  const goPeer = need("go-peer", context);
  return { port: await startServer((port) => [goPeer, ...args, `-port=${port}`]), protocol: "h2c" };
}

/** Returns how often each outcome occurred. */
async function runScenario(
  context: TestContext,
  scenario: string,
  port: number,
  headers: Readonly<Record<string, string>> = {},
): Promise<unknown> {
  const flags = Object.entries(headers).map(([name, value]) => `-header=${name}=${value}`);
  const output = await outputOf([need("go-peer", context), scenario, `-port=${port}`, ...flags]);
  return JSON.parse(output.toString());
}
