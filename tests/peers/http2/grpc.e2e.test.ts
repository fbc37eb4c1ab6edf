/**
 * Tests gRPC through a real edge, between a grpc-js client and a grpc-js service that is published
 * with the protocol `h2c`. Messages are raw bytes, so no schema is needed.
 */
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  Client,
  credentials,
  Metadata,
  type ServiceError,
  status,
  type StatusObject,
} from "@grpc/grpc-js";
import { afterAll, beforeAll, expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { issueServerCertificate } from "#replica/driver/certificates/certificates.ts";
import { Cluster } from "../../support/cluster-fixture.ts";
import { FAILURE, GrpcService, PATHS, same } from "./grpc-service.ts";

const service = new GrpcService();
let cluster: Cluster;
/** The only client that uses TLS. */
let secure: Client;
let client: Client;
/** A client for a hostname whose app has no machines. */
let lost: Client;

beforeAll(async () => {
  const { port, tlsPort, ca } = await startEdge(await service.start());
  const options = { "grpc.max_receive_message_length": -1 };
  const clientOf = (host: string): Client =>
    new Client(`127.0.0.1:${port}`, credentials.createInsecure(), {
      ...options,
      "grpc.default_authority": host,
    });
  client = clientOf(HOST);
  lost = clientOf(LOST_HOST);
  secure = new Client(`127.0.0.1:${tlsPort}`, credentials.createSsl(Buffer.from(ca)), {
    ...options,
    "grpc.default_authority": HOST,
    "grpc.ssl_target_name_override": HOST,
  });
});

afterAll(async () => {
  for (const one of [client, lost, secure]) one?.close();
  service.stop();
  await cluster?.close();
});

test.each([
  ["in plain text", () => client],
  ["over TLS", () => secure],
])("a unary call %s delivers metadata, response and trailers", async (_, clientOf) => {
  const metadata = new Metadata();
  metadata.set("x-asked", "first");
  metadata.set("x-asked-bin", Buffer.from([0, 255]));
  const { answer, head, end } = await callUnary(clientOf(), Buffer.from("hello"), { metadata });
  expect(answer?.toString()).toBe("hello");
  expect(head?.get("x-seen")).toEqual(["first"]);
  expect(head?.get("x-seen-bin")).toEqual([Buffer.from([0, 255])]);
  expect(end).toMatchObject({ code: status.OK });
  expect(end.metadata.get("x-last")).toEqual(["trailer"]);
});

test("a service error arrives with its code, details and trailers", async () => {
  const { end } = await callUnary(client, Buffer.from("fail"));
  expect(end).toMatchObject(FAILURE);
  expect(end.metadata.get("x-last")).toEqual(["trailer"]);
});

test("a client-streaming call delivers every message and gets one response", async () => {
  const answered = Promise.withResolvers<Buffer | undefined>();
  const call = client.makeClientStreamRequest(PATHS.collect, same, same, (error, answer) => {
    if (error) answered.reject(error);
    else answered.resolve(answer);
  });
  for (const part of PARTS) call.write(Buffer.from(part));
  call.end();
  expect((await answered.promise)?.toString()).toBe(PARTS.join());
});

test("a server-streaming call delivers every message", async () => {
  const call = client.makeServerStreamRequest(PATHS.list, same, same, Buffer.from(PARTS.join()));
  const seen: string[] = [];
  for await (const message of call) seen.push(String(message));
  expect(seen).toEqual(PARTS);
});

test("a bidirectional call gets each response before it sends the next message", async () => {
  const call = client.makeBidiStreamRequest(PATHS.chat, same, same);
  const ended = once(call, "status");
  for (const part of PARTS) {
    call.write(Buffer.from(part));
    const [answer] = (await once(call, "data")) as [Buffer];
    expect(answer.toString()).toBe(part);
  }
  call.end();
  expect((await ended)[0]).toMatchObject({ code: status.OK });
});

test("a 6 MB message passes unchanged in both directions", async () => {
  const message = Buffer.from(
    new Uint8Array(6_000_000).map((_, at) => (at * 31 + (at >> 8)) % 253),
  );
  const { answer } = await callUnary(client, message);
  expect(answer?.equals(message)).toBe(true);
});

test("a deadline reaches the service, and the call fails with DEADLINE_EXCEEDED", async () => {
  const arrived = service.nextHanging();
  const ended = callUnary(client, Buffer.from("hang"), { deadlineMs: DEADLINE_MS });
  expect((await arrived).getDeadline()).not.toBe(Infinity);
  expect((await ended).end.code).toBe(status.DEADLINE_EXCEEDED);
});

test("cancelling a call on the client cancels it on the service", async () => {
  const arrived = service.nextHanging();
  const abort = new AbortController();
  const ended = callUnary(client, Buffer.from("hang"), { signal: abort.signal });
  const call = await arrived;
  const cancelled = once(call, "cancelled");
  abort.abort();
  await cancelled;
  expect((await ended).end.code).toBe(status.CANCELLED);
  expect((await callUnary(client, Buffer.from("next"))).answer?.toString()).toBe("next");
});

test("an error from the edge itself is returned as a gRPC status", async () => {
  const { end } = await callUnary(lost, Buffer.from("hello"));
  expect(end.code).toBe(status.UNAVAILABLE);
  // grpc-js uses these words when a response is not valid gRPC.
  expect(end.details).not.toMatch(/HTTP status|content-type/i);
  expect(end.metadata.get("patina-error")).toEqual(["ROUTE_NO_MACHINE"]);
});

interface CallOutcome {
  readonly answer: Buffer | undefined;
  /** The response metadata, or null if the call ended without any. */
  readonly head: Metadata | null;
  readonly end: StatusObject;
}

/** Makes a unary call and returns its outcome, whether it succeeds or fails. */
async function callUnary(
  by: Client,
  message: Buffer,
  options: {
    readonly metadata?: Metadata;
    readonly deadlineMs?: number;
    readonly signal?: AbortSignal;
  } = {},
): Promise<CallOutcome> {
  const { metadata = new Metadata(), deadlineMs, signal } = options;
  const answered = Promise.withResolvers<Buffer | undefined>();
  const given = deadlineMs === undefined ? {} : { deadline: Date.now() + deadlineMs };
  const done = (_error: ServiceError | null, answer?: Buffer): void => answered.resolve(answer);
  const call = by.makeUnaryRequest(PATHS.unary, same, same, message, metadata, given, done);
  signal?.addEventListener("abort", () => call.cancel());
  let head: Metadata | null = null;
  call.on("metadata", (fields: Metadata) => (head = fields));
  const [end] = (await once(call, "status")) as [StatusObject];
  return { answer: await answered.promise, head, end };
}

/** Starts an edge that routes to the gRPC service on `machinePort`. */
async function startEdge(
  machinePort: number,
): Promise<{ readonly port: number; readonly tlsPort: number; readonly ca: string }> {
  const [tlsPort = 0] = await freePorts(1);
  const certificates = [{ cert_file: "grpc.pem", key_file: "grpc.key" }];
  const proxy = { tls: { addr: `127.0.0.1:${tlsPort}`, certificates } };
  cluster = await Cluster.create([{ name: "edge", kind: "edge", config: { proxy } }]);
  const edge = cluster.host("edge");
  const ca = readFileSync(join(edge.folder, "ca.pem"), "utf8");
  const authority = { certificatePem: ca, keyPem: cluster.authorityKeyPem };
  const names = { nowMs: Date.now(), addresses: [], names: [HOST] };
  const { certificatePem, keyPem } = await issueServerCertificate(authority, names);
  writeFileSync(join(edge.folder, "grpc.pem"), certificatePem);
  writeFileSync(join(edge.folder, "grpc.key"), keyPem, { mode: 0o600 });
  await cluster.start("edge");
  await edge.put(`/v1/hostnames/${LOST_HOST}`, { app: "lost" });
  await edge.put(`/v1/hostnames/${HOST}`, { app: "grpc" });
  const services = [{ name: "calls", address: `127.0.0.1:${machinePort}`, protocol: "h2c" }];
  await edge.put("/v1/machines/grpc", { app: "grpc", region: "test", state: "started", services });
  await edge.serves(HOST, "test");
  return { port: edge.httpPort, tlsPort, ca };
}

const HOST = "grpc.test";
const LOST_HOST = "empty.test";
const PARTS = ["one", "two", "three"];
/** Long enough for the call to arrive when the test host is busy. */
const DEADLINE_MS = 1_000;
