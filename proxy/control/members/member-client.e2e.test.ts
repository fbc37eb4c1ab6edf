/** Real replicas with mutual TLS call each other's APIs. Every secret that starts with `cluster` is a cluster token. */
import { writeFileSync } from "node:fs";
import { afterEach, expect, test, vi } from "vitest";
import { type ApiRequest, sendJson } from "#replica/api/server/api-request.ts";
import type { ApiRoute } from "#replica/api/server/route-table.ts";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueServerCertificate,
} from "#replica/driver/certificates/certificates.ts";
import { pathOf, removeHosts, startHost } from "#replica/replica-fixture.ts";
import type { Replica } from "#replica/replica.ts";
import { MEMBERS_DECLARATIONS } from "./declarations.ts";
import { MemberClient } from "./member-client.ts";
import { MemberDirectory } from "./member-directory.ts";
import { MemberSessions } from "./member-sessions.ts";

afterEach(removeHosts);

test("a forwarded request reaches the member with its body and query, and returns its response", async () => {
  const [a, b] = await startPair();
  const body = { text: "x".repeat(3_000_000) };
  const response = await a.send("/echo?to=b", { body, headers: { "patina-via": "forged" } });
  expect(response.status).toBe(201);
  expect(await response.json()).toEqual({ node: "b", via: ["a"], value: body });
  expect(b.served).toHaveLength(1);
});

test("more requests than a QUIC connection has streams can wait at once, and each ends with its client", async () => {
  const [a, b] = await startPair();
  const leaving = new AbortController();
  const sent = Array.from({ length: 50 }, () => a.send("/hold?to=b", { signal: leaving.signal }));
  await vi.waitFor(() => expect(b.served).toHaveLength(50), WAIT);
  expect((await a.send("/echo?to=b")).status).toBe(201);
  leaving.abort();
  await Promise.allSettled(sent);
  await vi.waitFor(
    () => expect(b.served.slice(0, 50).every(({ response }) => response.destroyed)).toBe(true),
    WAIT,
  );
});

test("a write whose response is lost is reported as uncertain, and is not sent again", async () => {
  const [a, b] = await startPair();
  const sent = a.send("/hold?to=b");
  await vi.waitFor(() => expect(b.served).toHaveLength(1), WAIT);
  b.served[0]!.response.destroy();
  const response = await sent;
  expect([response.status, await response.json()]).toEqual([
    504,
    { code: "MEMBER_NO_RESPONSE", error: expect.stringMatching(/host b.*may have happened/) },
  ]);
  expect(b.served).toHaveLength(1);
});

test("a stream of lines that the member aborts ends with an error line", async () => {
  const [a, b] = await startPair();
  const response = await a.send("/lines?to=b");
  b.served[0]!.response.destroy();
  const lines = (await response.text()).trim().split("\n");
  expect(lines.map((line) => JSON.parse(line) as unknown)).toMatchObject([
    { progress: "started" },
    { code: "MEMBER_NO_RESPONSE" },
  ]);
});

test("a stopping member finishes the forwarded requests that are in progress", async () => {
  const [a, b] = await startPair();
  const sent = a.send("/hold?to=b");
  await vi.waitFor(() => expect(b.served).toHaveLength(1), WAIT);
  const stopped = b.stop();
  await vi.waitFor(() => expect(b.send("/echo")).rejects.toThrow("fetch failed"), WAIT);
  sendJson(b.served[0]!.response, 200, {});
  expect((await sent).status).toBe(200);
  await stopped;
});

test.each([true, false])(
  "a write for a stopped member (leave: %s) names it, and states that nothing was changed",
  async (leave) => {
    const [a, b] = await startPair();
    await a.send("/echo?to=b");
    await b.stop({ leave });
    const response = await a.send("/echo?to=b");
    expect([response.status, await response.json()]).toEqual([
      503,
      { code: "MEMBER_UNREACHABLE", error: expect.stringMatching(/host b.*nothing was changed/) },
    ]);
  },
);

test("members that forward a request to each other stop after a few hops", async () => {
  const [a] = await startPair();
  const response = await a.send("/echo?to=other");
  expect(await response.json()).toMatchObject({ error: expect.stringContaining("disagree") });
});

test("callAll returns this host's reply and the others', and names each host that failed", async () => {
  const [a] = await startPair();
  expect(await (await a.send("/all")).json()).toMatchObject({
    replies: { a: { node: "a", via: ["a"] }, b: { node: "b", via: ["a"] } },
    failures: [{ node: "c", code: "MEMBER_UNKNOWN" }],
  });
});

test("a host's own token is never sent to another member", async () => {
  const [a, b] = await startPair();
  const response = await a.send("/all", { headers: { authorization: "Bearer local" } });
  expect(await response.json()).toMatchObject({
    replies: { a: { node: "a" } },
    failures: [{ node: "b", code: "TOKEN_SCOPE" }, { node: "c" }],
  });
  expect(b.served).toEqual([]);
});

test("a member checks the token itself, and accepts only a cluster token", async () => {
  const [a, b] = await startPair();
  const send = (secret: string) =>
    a.send("/echo?to=b", { headers: { authorization: `Bearer ${secret}` } });
  expect((await send("cluster-only-on-a")).status).toBe(401);
  expect((await send("cluster-local-on-b")).status).toBe(403);
  expect(b.served).toEqual([]);
});

test("no request is forwarded without mutual TLS", async () => {
  const [a, b] = await startPair({});
  expect((await a.send("/echo?to=b")).status).toBe(503);
  expect(b.served).toEqual([]);
});

async function startPair(gossip?: object) {
  const settings = gossip ?? (await mutualTls());
  const a = await startMember("a", settings, []);
  const b = await startMember("b", settings, [a.gossip]);
  await vi.waitFor(async () => {
    for (const { members } of [a, b])
      expect((await members.list()).map(({ isUp }) => isUp)).toEqual([true, true]);
  }, WAIT);
  return [a, b] as const;
}

async function startMember(node: string, gossip: object, bootstrap: string[]) {
  const served: ApiRequest[] = [];
  let members!: MemberClient;
  const route = (path: string, handle: ApiRoute["handle"]): ApiRoute => ({
    method: "POST",
    path,
    async forward(request) {
      const named = request.url.searchParams.get("to") ?? node;
      const to = named === "other" ? (node === "a" ? "b" : "a") : named;
      if (to !== node) await members.forward(request, to);
      return to !== node;
    },
    handle(request) {
      served.push(request);
      return handle(request);
    },
  });
  const routes = [
    route("/echo", async ({ bodies, message, response, via }) => {
      const { value } = await bodies.read(message, { kind: "json", bytesMax: 4_000_000 });
      sendJson(response, 201, { node, via, value });
    }),
    route("/hold", () => undefined),
    route("/lines", ({ response }) => {
      response.writeHead(200, { "content-type": "application/x-ndjson" });
      response.write('{"progress":"started"}\n');
    }),
    route("/all", async (request) => {
      const call = { method: "POST", path: "/echo", body: {} };
      const { replies, failures } = await members.callAll(request, ["a", "b", "c"], call);
      const bodies = Object.fromEntries(replies.entries().map(([name, { body }]) => [name, body]));
      sendJson(request.response, 200, { replies: bodies, failures });
    }),
  ];
  const handlers = (replica: Replica) => {
    const directory = new MemberDirectory(node, replica, () => undefined);
    members = new MemberClient(directory, new MemberSessions(replica), replica);
    const authenticate = (secret: string) => {
      if (secret === "cluster-only-on-a" && node !== "a") return null;
      const cluster = secret.startsWith("cluster") && secret !== `cluster-local-on-${node}`;
      return { scope: "admin" as const, cluster };
    };
    const errors = new Map(Object.entries(MEMBERS_DECLARATIONS.errors ?? {}));
    return { routes, authenticate, errors };
  };
  const host = await startHost(node, { gossip, bootstrap, handlers, aloneMs: 50 });
  const send = (
    path: string,
    options: { body?: object; headers?: Record<string, string>; signal?: AbortSignal } = {},
  ) =>
    fetch(`http://${host.replica.apiAddress}${path}`, {
      method: "POST",
      signal: options.signal ?? null,
      body: JSON.stringify(options.body ?? {}),
      headers: {
        authorization: "Bearer cluster",
        "content-type": "application/json",
        ...options.headers,
      },
    });
  return { ...host, members, served, send };
}

async function mutualTls(): Promise<object> {
  const nowMs = Date.now();
  const ca = await createCertificateAuthority({ nowMs });
  const write = (name: string, pems: typeof ca) => {
    const files = { cert_file: pathOf(`${name}-cert`), key_file: pathOf(`${name}-key`) };
    writeFileSync(files.cert_file, pems.certificatePem);
    writeFileSync(files.key_file, pems.keyPem, { mode: 0o600 });
    return files;
  };
  const server = await issueServerCertificate(ca, { nowMs, addresses: ["127.0.0.1"] });
  const client = write("client", await issueClientCertificate(ca, { nowMs }));
  const tls = { ...write("server", server), ca_file: write("ca", ca).cert_file, client };
  return { plaintext: false, tls };
}

const WAIT = { timeout: 20_000, interval: 20 };
