/** Wraps `node:http2`, undici and curl in one HTTP/2 client interface. */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect, type IncomingHttpHeaders } from "node:http2";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { Agent, request } from "undici";
import type { TestStack } from "#proxy/testing/test-stack.ts";
import type { Http2Edge } from "./http2-edge.ts";

/** A request to send. */
interface ClientRequest {
  readonly path: string;
  /** Defaults to GET. */
  readonly method?: "GET" | "HEAD" | "POST";
  /** Defaults to `localhost`. */
  readonly host?: string;
  readonly body?: Buffer;
  /** Whether to send the body without a Content-Length. */
  readonly isLengthUnknown?: boolean;
}

/** A complete response. Header names are in lowercase. */
interface ClientResponse {
  readonly status: number;
  readonly headers: Fields;
  readonly body: Buffer;
  readonly trailers: Fields;
}

type Fields = Readonly<Record<string, string | string[] | undefined>>;

export type SendRequest = (asked: ClientRequest) => Promise<ClientResponse>;

/** Client factories by name. Each client closes with the stack. */
export const CLIENTS: Readonly<Record<string, (stack: TestStack, edge: Http2Edge) => SendRequest>> =
  {
    "node:http2": nodeClient,
    undici: undiciClient,
    "curl --http2": (stack, { tlsPort, caFile }) =>
      curlClient(stack, ["--http2", "--cacert", caFile], `https://127.0.0.1:${tlsPort}`),
    "curl --http2-prior-knowledge": (stack, { port }) =>
      curlClient(stack, ["--http2-prior-knowledge"], `http://127.0.0.1:${port}`),
  };

/** Returns whether a program is installed. */
export function isInstalled(program: string): boolean {
  return spawnSync(program, ["--version"], { stdio: "ignore" }).error === undefined;
}

/** Runs a program and returns its stdout. Rejects if its exit code is not in `codes`. */
export async function outputOf(
  command: readonly string[],
  {
    input = NOTHING,
    codes = [0],
  }: { readonly input?: Buffer; readonly codes?: readonly number[] } = {},
): Promise<Buffer> {
  const [program = "", ...args] = command;
  const child = spawn(program, args, { stdio: ["pipe", "pipe", "pipe"] });
  // The program may exit without reading all of its input. The exit code shows whether that is a
  // failure.
  child.stdin.on("error", () => undefined);
  child.stdin.end(input);
  const closed = once(child, "close") as Promise<[number]>;
  const all = [buffer(child.stdout), buffer(child.stderr), closed] as const;
  const [output, errors, [code]] = await Promise.all(all);
  if (!codes.includes(code))
    throw new Error(`${program} exited with ${code}: ${errors.toString()}`);
  return output;
}

/** Returns a `node:http2` client that uses one session for all requests. */
function nodeClient(stack: TestStack, { tlsPort, ca }: Http2Edge): SendRequest {
  const session = connect(`https://127.0.0.1:${tlsPort}`, { ca });
  stack.defer(() => session.destroy());
  return async ({ method = "GET", path, host = "localhost", body, isLengthUnknown = false }) => {
    const length = body === undefined || isLengthUnknown ? {} : { "content-length": body.length };
    const stream = session.request(
      { ":method": method, ":path": path, ":authority": host, te: "trailers", ...length },
      { endStream: body === undefined },
    );
    let trailers: Fields = {};
    stream.on("trailers", (fields: IncomingHttpHeaders) => {
      trailers = Object.fromEntries(Object.entries(fields));
    });
    if (body !== undefined) stream.end(body);
    const [headers] = (await once(stream, "response")) as [IncomingHttpHeaders];
    const received = await buffer(stream);
    return { status: Number(headers[":status"]), headers, body: received, trailers };
  };
}

/** Returns an undici client that uses one connection for all requests. */
function undiciClient(stack: TestStack, { tlsPort, ca }: Http2Edge): SendRequest {
  const agent = new Agent({ allowH2: true, connections: 1, connect: { ca } });
  stack.defer(() => agent.destroy());
  return async ({ method = "GET", path, host = "localhost", body, isLengthUnknown = false }) => {
    const url = `https://127.0.0.1:${tlsPort}${path}`;
    const sent =
      isLengthUnknown && body !== undefined ? Readable.from(inParts(body)) : (body ?? null);
    const headers = { host, te: "trailers" };
    const answer = await request(url, { method, headers, body: sent, dispatcher: agent });
    const received = Buffer.from(await answer.body.arrayBuffer());
    const { statusCode: status, trailers } = answer;
    return { status, headers: answer.headers, body: received, trailers };
  };
}

function* inParts(body: Buffer): Iterable<Buffer> {
  for (let at = 0; at < body.length; at += PART_BYTES) yield body.subarray(at, at + PART_BYTES);
}

/** Returns a client that runs one curl process per request. */
function curlClient(stack: TestStack, flags: readonly string[], origin: string): SendRequest {
  const folder = mkdtempSync(join(tmpdir(), "patina-curl-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const bodyFile = join(folder, "body");
  const headFile = join(folder, "head");
  return async ({ method = "GET", path, host, body = NOTHING, isLengthUnknown = false }) => {
    const command = ["curl", "-sS", "--max-time", "60", ...flags, "-D", headFile];
    if (host !== undefined) command.push("-H", `Host: ${host}`);
    if (method === "HEAD") command.push("--head", "-o", "/dev/null");
    if (method === "POST" && isLengthUnknown) command.push("-X", "POST", "-T", "-");
    if (method === "POST" && !isLengthUnknown) {
      writeFileSync(bodyFile, body);
      command.push("--data-binary", `@${bodyFile}`);
    }
    const received = await outputOf([...command, `${origin}${path}`], { input: body });
    const [head = "", trailers = ""] = readFileSync(headFile, "latin1").split("\r\n\r\n");
    const status = /^HTTP\/2 (\d+)/.exec(head)?.[1];
    if (status === undefined) throw new Error(`curl did not get an HTTP/2 response: ${head}`);
    return {
      status: Number(status),
      headers: read(head),
      body: received,
      trailers: read(trailers),
    };
  };
}

/** Parses the header lines that curl dumps. */
function read(text: string): Fields {
  const lines = text.split("\r\n").filter((line) => line.includes(": "));
  return Object.fromEntries(lines.map((line) => line.split(/: (.*)/).slice(0, 2)));
}

const NOTHING = Buffer.alloc(0);
const PART_BYTES = 50_000;
