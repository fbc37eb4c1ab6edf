import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { createServer, type AddressInfo, type Server } from "node:net";
import { createServer as createTlsServer } from "node:tls";
import { afterAll, expect, test, vi } from "vitest";
import {
  createCertificateAuthority,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import { callApi } from "./api-client.ts";
import { query } from "../database/query.ts";

const servers: Server[] = [];
afterAll(() => {
  for (const server of servers) server.close();
});

test("callApi gives different hints for a dropped connection, an HTTPS port and a closed port", async () => {
  const hungUp = /closed the connection before the response was complete/;
  const ending = createServer((socket) => socket.once("data", () => socket.destroy()));
  await expect(call(await listen(ending))).rejects.toThrow(hungUp);
  const head = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{";
  const cutting = createServer((socket) => socket.once("data", () => socket.end(head)));
  const cut = await call(await listen(cutting));
  await expect(cut.text()).rejects.toThrow(hungUp);

  const nowMs = Date.now();
  const authority = await createCertificateAuthority({ nowMs });
  const issued = await issueServerCertificate(authority, { nowMs, addresses: ["127.0.0.1"] });
  const secure = createTlsServer({ cert: issued.certificatePem, key: issued.keyPem });
  secure.on("tlsClientError", () => undefined);
  await expect(call(await listen(secure))).rejects.toThrow(/this port uses HTTPS; .*--api-ca/);

  const closed = createServer();
  const port = await listen(closed);
  closed.close();
  await once(closed, "close");
  await expect(call(port)).rejects.toThrow(/ECONNREFUSED; check that a replica is running/);
});

test("query escapes control characters in errors and in rows printed to a terminal, but not in piped rows", async () => {
  const row = { row: [1, ["\u001B[2Ja\nb", "\u202Ec"]] };
  const answers = [`{"columns":["x","y"]}\n${JSON.stringify(row)}\n{"eoq":{"time":0}}\n`];
  answers.push(...answers, JSON.stringify({ error: "no\n\u001B[2Jrow" }));
  const server = createHttpServer((_request, response) => {
    response.writeHead(answers.length > 1 ? 200 : 400).end(answers.shift());
  });
  const options = { apiAddr: `127.0.0.1:${await listen(server)}` };
  const write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  const { isTTY } = process.stdout;
  try {
    process.stdout.isTTY = true;
    await query("SELECT 1", options);
    process.stdout.isTTY = false;
    await query("SELECT 1", options);
    expect(write.mock.calls.map(([text]) => text)).toEqual([
      "\\u001b[2Ja\\nb|\\u202ec\n",
      "\u001B[2Ja\nb|\u202Ec\n",
    ]);
  } finally {
    write.mockRestore();
    process.stdout.isTTY = isTTY;
  }
  await expect(query("SELECT 1", options)).rejects.toThrow(/400: no\\n\\u001b\[2Jrow$/);
});

async function listen(server: Server): Promise<number> {
  servers.push(server);
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

function call(port: number): ReturnType<typeof callApi> {
  return callApi({ apiAddr: `127.0.0.1:${port}` }, { method: "POST", path: "/v1/x", body: [] });
}
