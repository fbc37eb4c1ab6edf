import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { until } from "#tests/support/request-fixture.ts";
import { ApiServerFixture, type Exchange } from "./api-server-fixture.ts";
import { followKind } from "./list-watch.ts";

const object = (name: string, resourceVersion = "1") => ({ metadata: { name, resourceVersion } });
const line = (type: string, content: object): string =>
  `${JSON.stringify({ type, object: content })}\n`;
const query = ({ url }: Exchange) => Object.fromEntries(url.searchParams);

async function follow(tokenFile?: string) {
  const server = await ApiServerFixture.start(tokenFile);
  const abort = new AbortController();
  const [events, problems]: [string[], (string | null)[]] = [[], []];
  const running = followKind({
    client: server.client,
    kind: "Service",
    signal: abort.signal,
    retryMs: 2,
    sink: {
      replace: (all) => events.push(`replace ${all.map(({ metadata }) => metadata.name).join()}`),
      put: ({ metadata }) => events.push(`put ${metadata.name}`),
      delete: ({ metadata }) => events.push(`delete ${metadata.name}`),
      setProblem: (problem) => problems.push(problem),
    },
  });
  onTestFinished(async () => {
    abort.abort();
    await running;
    await server[Symbol.asyncDispose]();
  });
  const list = async (names: readonly string[], metadata: object = {}): Promise<Exchange> => {
    const exchange = await server.next();
    expect(query(exchange)).not.toHaveProperty("watch");
    exchange.reply({
      metadata: { resourceVersion: "5", ...metadata },
      items: names.map((name) => object(name)),
    });
    return exchange;
  };
  return { server, events, problems, list };
}

test.each<[string, (exchange: Exchange) => void]>([
  ["has expired", ({ reply }) => reply({ message: "expired" }, 410)],
  ["is truncated", ({ response }) => response.end('{"metadata":{"resourceVersion":"5"},"items":[')],
  ["is not a list", ({ reply }) => reply({ kind: "Status" })],
  ["is forbidden", ({ reply }) => reply({ message: "forbidden" }, 403)],
])(
  "if the second page of a list %s, nothing is delivered until a new list is complete",
  async (_name, fail) => {
    const { server, events, list } = await follow();
    await list(["a"], { continue: "page 2" });
    fail(await server.next());
    expect(query(await list(["b"], { continue: "page 2" }))).toMatchObject({ continue: "" });
    expect(query(await list(["c"]))).toMatchObject({ continue: "page 2" });
    expect(query(await server.next())).toMatchObject({ watch: "true", resourceVersion: "5" });
    expect(events).toEqual(["replace b,c"]);
  },
);

test.each(["end", "destroy"] as const)(
  "after a watch's %s in the middle of an event, it resumes from the last complete event",
  async (close) => {
    const { server, events, list } = await follow();
    await list(["a"]);
    const { response } = await server.next();
    response.write(line("ADDED", object("b", "6")) + line("BOOKMARK", object("", "7")));
    response.write(`${line("DELETED", object("a", "8"))}{"type":"DELETED","obj`);
    await until("the events have arrived", () => events.length === 3);
    response[close]();
    expect(query(await server.next())).toMatchObject({ watch: "true", resourceVersion: "8" });
    expect(events).toEqual(["replace a", "put b", "delete a"]);
  },
);

test.each<[string, (exchange: Exchange) => void]>([
  ["an event", ({ response }) => response.write(line("ERROR", { code: 410, message: "too old" }))],
  ["its status", ({ reply }) => reply({ message: "too old" }, 410)],
])("a watch that expires with %s causes a new list, and no problem", async (_name, expire) => {
  const { server, events, problems, list } = await follow();
  await list(["a", "b"]);
  expire(await server.next());
  await list(["b"]);
  await server.next();
  expect(events).toEqual(["replace a,b", "replace b"]);
  expect(problems.filter(Boolean)).toEqual([]);
});

test("a rejected token is reported, and the rotated one is used without a restart", async () => {
  const directory = mkdtempSync(join(tmpdir(), "patina-kubernetes-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, "token"), "old\n");
  const { server, problems, list } = await follow(join(directory, "token"));
  const rejected = await server.next();
  expect(rejected.request.headers.authorization).toBe("Bearer old");
  writeFileSync(join(directory, "token"), "new\n");
  rejected.reply({ message: "Unauthorized" }, 401);
  expect((await list([])).request.headers.authorization).toBe("Bearer new");
  await until("the problem has ended", () => problems.length === 2);
  expect(problems).toEqual(["status 401: Unauthorized", null]);
});

test("after a Retry-After, the client does not send that kind's requests, but sends others", async () => {
  await using server = await ApiServerFixture.start();
  const paths: string[] = [];
  server.handle = ({ url, response, reply }) => {
    paths.push(url.pathname);
    if (url.pathname !== "/pods") return reply({});
    response.setHeader("retry-after", "300");
    reply({ message: "too many requests" }, 429);
  };
  for (const path of ["/pods?limit=1", "/pods?watch=true"])
    await expect(server.client.call(path)).rejects.toThrow("status 429");
  await server.client.call("/leases");
  expect(paths).toEqual(["/pods", "/leases"]);
});
