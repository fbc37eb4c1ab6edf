/** Sends one kind of traffic to a proxy, and verifies the responses. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { Client } from "undici";
import { LOAD_CORE } from "../proxy/pinning.ts";
import { outputOf } from "../proxy/programs.ts";
import { type Exchange, EXCHANGES, HOSTNAME, type Kind } from "./traffic-kinds.ts";

/** Sends one request, and returns whether its response has exactly the backend's body and cookies. */
export async function isServed(kind: Kind, port: number): Promise<boolean> {
  const exchange: Exchange = EXCHANGES[kind.path];
  const client = new Client(`https://127.0.0.1:${port}`, {
    allowH2: kind.isHttp2,
    connect: { servername: HOSTNAME, rejectUnauthorized: false },
  });
  try {
    const { statusCode, headers, body } = await client.request({
      method: exchange.requestBody === undefined ? "GET" : "POST",
      path: kind.path,
      headers: { host: HOSTNAME, ...(exchange.cookies && { cookie: exchange.cookies.join("; ") }) },
      body: exchange.requestBody ?? null,
    });
    const isIntact = exchange.responseBody.equals(await body.bytes());
    return (
      statusCode === 200 &&
      isIntact &&
      isDeepStrictEqual(headers["set-cookie"], exchange.setCookies)
    );
  } finally {
    await client.destroy();
  }
}

/**
 * Sends one turn's requests with h2load. Throws unless all responses have status 2xx and the expected length.
 * The request body is stored in `directory`.
 */
export async function sendTurn(kind: Kind, port: number, directory: string): Promise<void> {
  const { cookies = [], requestBody, responseBody }: Exchange = EXCHANGES[kind.path];
  const { connections, streams, requests, isHttp2 } = kind;
  const command = [
    "h2load",
    `-c${connections}`,
    `-m${streams}`,
    `-n${requests}`,
    `-N${IDLE_SECONDS}`,
  ];
  // With a choice, the system's OpenSSL config could give the proxies key exchanges of very different cost.
  command.push("--groups=X25519");
  if (!isHttp2) command.push("--h1");
  for (const cookie of cookies) command.push("-H", `cookie: ${cookie}`);
  if (requestBody !== undefined) {
    const file = join(directory, "request-body");
    writeFileSync(file, requestBody);
    command.push("-d", file);
  }
  command.push(`--connect-to=127.0.0.1:${port}`, `https://${HOSTNAME}${kind.path}`);
  const report = await outputOf(command, { cores: LOAD_CORE });
  const expected = [
    `Application protocol: ${isHttp2 ? "h2" : "http/1.1"}\n`,
    ` ${requests} succeeded,`,
    `status codes: ${requests} 2xx,`,
    `(${requests * responseBody.length}) data\n`,
  ];
  const missing = expected.find((text) => !report.includes(text));
  if (missing !== undefined)
    throw new Error(`the report of h2load for ${kind.label} lacks "${missing.trim()}":\n${report}`);
}

/** Time after which h2load closes a silent connection, and counts its requests as failed. */
const IDLE_SECONDS = 20;
