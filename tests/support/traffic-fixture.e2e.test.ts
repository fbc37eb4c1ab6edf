/** Checks that the generator reports failures. Otherwise its users would pass without testing anything. */
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { untilTrue } from "./request-fixture.ts";
import { Traffic } from "./traffic-fixture.ts";

const FAULTS: { fault: string; failure: string; respond: RequestListener }[] = [
  {
    fault: "an error response",
    failure: "502 BROKEN",
    respond: (_, response) => response.writeHead(502, { "patina-error": "BROKEN" }).end(),
  },
  { fault: "a closed connection", failure: "ECONNRESET", respond: ({ socket }) => socket.end() },
  {
    fault: "a truncated body",
    failure: "ECONNRESET",
    respond: ({ socket }) => socket.end("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nshort"),
  },
];

test.each(FAULTS)("Traffic reports $fault as $failure", async ({ failure, respond }) => {
  const traffic = new Traffic(await serve(respond), { pauseMs: 0 });
  await traffic.waitForResults(8);
  expect(new Set(await traffic.stop())).toEqual(new Set([failure]));
  expect(traffic.answered).toBe(0);
});

test("Traffic at an interval keeps sending without responses, and stop waits for all of them", async () => {
  const responders: (() => void)[] = [];
  let isResponding = false;
  const edge = await serve((_, response) => {
    responders.push(() => response.end());
    if (isResponding) response.end();
  });
  const traffic = new Traffic(edge, { intervalMs: 1 });
  await untilTrue(() => responders.length >= 10);
  const stopping = traffic.stop();
  isResponding = true;
  for (const respond of responders) respond();
  expect(await stopping).toEqual([]);
  expect(traffic.answered).toBe(responders.length);
});

async function serve(respond: RequestListener): Promise<{ ip: string; httpPort: number }> {
  const server = createServer(respond).listen(0, "127.0.0.1");
  onTestFinished(() => void server.close());
  await once(server, "listening");
  return { ip: "127.0.0.1", httpPort: (server.address() as AddressInfo).port };
}
