/**
 * Tests traces and recent requests in a supervised edge. The real receiver is otel-tui, which embeds
 * the OpenTelemetry Collector's OTLP receiver, and is available from conda-forge.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { stripVTControlCharacters } from "node:util";
import { expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { needs } from "../../support/peer-tests.ts";
import { get, send, until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { startStandalone } from "../../support/standalone-fixture.ts";

test.runIf(IS_FULL)(
  "an edge follows the OTEL variables, lists both threads' failures, and flushes spans at shutdown (test:full only)",
  async () => {
    let exported = "";
    await using collector = createServer((request, response) => {
      void text(request).then((body) => {
        exported += `${request.url} ${request.headers.authorization} ${body}\n`;
        return response.end();
      });
    });
    await once(collector.listen(0, "127.0.0.1"), "listening");
    const env = {
      OTEL_EXPORTER_OTLP_ENDPOINT: `http://127.0.0.1:${(collector.address() as AddressInfo).port}`,
      OTEL_EXPORTER_OTLP_HEADERS: "authorization=Bearer%20k",
      OTEL_EXPORTER_OTLP_PROTOCOL: "grpc",
      OTEL_BSP_SCHEDULE_DELAY: "600000",
    };
    await using host = await startStandalone(env, ({ url }, response) =>
      response.writeHead(url === "/" ? 200 : 503).end(),
    );
    const traceIds: string[] = [];
    while (traceIds.length < 16) {
      const id = String((await host.ask("/failing")).headers["x-request-id"]);
      const lookUp = () => host.callApi("GET", `/v1/requests/${id}`);
      await until("the request is listed", async () => (await lookUp()).status === 200);
      traceIds.push(JSON.parse((await lookUp()).text).traceId);
    }
    host.edge.child.kill("SIGTERM");
    const { code, stderr } = await host.edge.ending;
    expect([code, stderr]).toEqual([0, expect.stringContaining("OTLP_PROTOCOL is ignored")]);
    expect(exported).toMatch(/^\/v1\/traces Bearer k /);
    for (const traceId of traceIds) expect(exported).toContain(`"traceId":"${traceId}"`);
  },
);

test("a real OTLP receiver accepts and displays the spans", needs("otel-tui"), async () => {
  const [http, grpc] = (await freePorts(2)) as [number, number];
  const flags = `--host 127.0.0.1 --http ${http} --grpc ${grpc} --disable-internal-metrics`;
  // The viewer needs a terminal, which `script` provides.
  const command = `stty cols 240 rows 50; exec otel-tui ${flags}`;
  const env = { ...process.env, TERM: "xterm" };
  const receiver = spawn("script", ["-qfc", command, "/dev/null"], { env });
  const exited = once(receiver, "exit");
  let screen = "";
  receiver.stdout.on("data", (bytes: Buffer) => (screen += bytes.toString()));
  try {
    const body = '{"resourceSpans":[{"scopeSpans":[{"spans":[{"traceId":"not hex"}]}]}]}';
    const post = () => send(http, "/v1/traces", { method: "POST", body });
    await until("the receiver rejects an invalid span", async () => (await post()).status === 400);
    await using host = await startStandalone(
      {
        OTEL_EXPORTER_OTLP_ENDPOINT: `http://127.0.0.1:${http}`,
        OTEL_EXPORTER_OTLP_COMPRESSION: "gzip",
        OTEL_BSP_SCHEDULE_DELAY: "50",
        OTEL_SERVICE_NAME: "verified",
        OTEL_TRACES_SAMPLER: "parentbased_always_off",
        PATINA__TRACING__TRUSTED_CLIENTS: '["127.0.0.1"]',
      },
      ({ url }, response) => response.writeHead(url === "/" ? 200 : 503).end(),
    );
    const traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    await host.ask("/failing", { traceparent, tracestate: "a=1", "user-agent": '"\\\xe9' });
    await until("both spans are accepted", async () =>
      /^patina_trace_spans_exported_total 2$/m.test((await get(host.health, "/metrics")).text),
    );
    await until("the trace is displayed", () =>
      /verified.*GET/.test(stripVTControlCharacters(screen)),
    );
    expect((await get(host.health, "/metrics")).text).not.toMatch(/spans_dropped_total\S* [1-9]/);
  } finally {
    // `script` passes the signal on to the receiver.
    receiver.kill();
    await exited;
  }
});
