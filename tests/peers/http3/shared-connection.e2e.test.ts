/** Tests the state that the requests of one HTTP/3 connection share. */
import { afterEach, expect, test, vi } from "vitest";
import { skipSeconds, until } from "#proxy/filters/cache/cache-fixture.ts";
import { NTLM_HELLO, ntlmApp, ntlmSignIn } from "#proxy/testing/ntlm-app.ts";
import { needs } from "../../support/peer-tests.ts";
import { useHttp3Edges } from "./test-edges.ts";

const { start } = await useHttp3Edges();
afterEach(() => void vi.restoreAllMocks());

test("an NTLM session belongs to one HTTP/3 connection", needs("quic-go"), async () => {
  const { connect } = await start({ machine: ntlmApp });
  const [alice, other] = [await connect("quic-go"), await connect("quic-go")];
  await alice.fetch({ headers: NTLM_HELLO });
  await alice.fetch({ headers: ntlmSignIn("alice") });
  const responses = [await other.fetch(), await alice.fetch()];
  expect(responses.map(({ body }) => String(body))).toEqual(["anonymous", "alice"]);
});

test.for([
  [16_384, 200],
  [100, 408],
] as const)(
  "if an HTTP/3 connection uploads %i bytes every 20 seconds, its waiting upload gets %i",
  needs("quic-go"),
  async ([bytes, status]) => {
    const counts = { requests: 0, bytes: 0 };
    const { connect } = await start({
      proxy: { overload: { loop_delay_ms: 0 } },
      machine(request, response) {
        counts.requests += 1;
        request.on("data", (data: Buffer) => (counts.bytes += data.length));
        request.on("end", () => response.end()).on("error", () => undefined);
      },
    });
    const connection = await connect("quic-go");
    const open = () => connection.open({ method: "POST", hasBody: true });
    const [busy, waiting] = [await open(), await open()];
    await until(() => counts.requests === 2);
    await skipSeconds(20);
    await busy.write(Buffer.alloc(bytes));
    await until(() => counts.bytes === bytes);
    await skipSeconds(20);
    if (status === 200) await waiting.end();
    expect((await waiting.response()).status).toBe(status);
  },
);
