/** Tests the client against a server with the requests, envelopes and error codes of Cloudflare's API. */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { Cloudflare } from "./cloudflare.ts";

type Item = Record<string, unknown>;

const TOKEN = "secret-token";
const RECORD = { name: "_acme-challenge.a.apps.shop.test", value: "-value_1" };
const { signal } = new AbortController();
const ZONES = [
  { id: "moved", name: "shop.test", status: "moved" },
  { id: "zone1", name: "shop.test", status: "active" },
];

async function startApi(intercept?: (method: string, response: ServerResponse) => unknown) {
  const records: Item[] = [];
  const searched: (string | null)[] = [];
  const serve = async (request: IncomingMessage, response: ServerResponse) => {
    const { method = "", url = "", headers } = request;
    const { pathname, searchParams: query } = new URL(url, "http://api.test");
    const succeed = (result: unknown, more = {}) =>
      response.end(JSON.stringify({ success: true, errors: [], messages: [], result, ...more }));
    const list = (all: readonly Item[]) => {
      const [page, size] = [Number(query.get("page")), Number(query.get("per_page"))];
      const found = all.filter(({ name }) => name === query.get("name"));
      const result_info = { page, per_page: size, total_pages: Math.ceil(found.length / size) };
      return succeed(found.slice((page - 1) * size, page * size), { result_info });
    };
    if (pathname === "/zones") searched.push(query.get("name"));
    if (intercept?.(method, response)) return;
    if (headers.authorization !== `Bearer ${TOKEN}`)
      fail(response, 403, 9109, "Invalid access token");
    else if (pathname === "/zones" && query.get("name")?.endsWith(".shop.test"))
      fail(response, 403, 0, "Actor requires permission 'com.cloudflare.api.account.zone.list'");
    else if (pathname === "/zones") list(ZONES);
    else if (!pathname.startsWith("/zones/zone1/dns_records"))
      fail(response, 404, 7003, "No route");
    else if (method === "GET") list(records);
    else if (method === "DELETE")
      succeed(
        records.splice(
          records.findIndex(({ id }) => pathname.endsWith(`/${String(id)}`)),
          1,
        )[0],
      );
    else {
      const body = (await json(request)) as Item;
      if (records.some(({ content }) => content === body["content"]))
        fail(response, 400, 81_058, "An identical record already exists.");
      else succeed(records[records.push({ ...body, id: `r${records.length}` }) - 1]);
    }
  };
  const server = createServer((request, response) => void serve(request, response));
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { records, searched, url, client: new Cloudflare(TOKEN, ["shop.test"], url) };
}

function fail(response: ServerResponse, status: number, code: number, message: string, more = {}) {
  const errors = [{ code, message, ...more }];
  return response.writeHead(status).end(JSON.stringify({ success: false, errors, result: null }));
}

test("add creates one quoted record in the closest active zone, even if it is repeated", async () => {
  const { client, records } = await startApi();
  await client.add(RECORD, signal);
  await client.add(RECORD, signal);
  expect(records).toMatchObject([
    { type: "TXT", name: RECORD.name, content: '"-value_1"', ttl: 60 },
  ]);
});

test.each([
  [["shop.test"], ["shop.test"]],
  [
    ["shop.test", "apps.shop.test", "other.test"],
    ["apps.shop.test", "shop.test"],
  ],
])("with the zones %j and a token for one zone, add searches for %j", async (zones, expected) => {
  const { url, records, searched } = await startApi();
  await new Cloudflare(TOKEN, zones, url).add(RECORD, signal);
  expect([searched, records.length]).toEqual([expected, 1]);
});

test("remove finds its record on a later page, and keeps the other values", async () => {
  const { client, records } = await startApi();
  for (let at = 0; at < 120; at += 1)
    records.push({ id: `r${at}`, name: RECORD.name, content: `${at}` });
  const before = [...records];
  await client.add(RECORD, signal);
  await client.remove(RECORD, signal);
  await client.remove(RECORD, signal);
  expect(records).toEqual(before);
});

test("remove succeeds if another client has deleted the record in the meantime", async () => {
  const { client } = await startApi(
    (method, response) =>
      method === "DELETE" && fail(response, 404, 81_044, "Record does not exist."),
  );
  await client.add(RECORD, signal);
  await expect(client.remove(RECORD, signal)).resolves.toBeUndefined();
});

test("a wrong token or an invisible zone is reported with the necessary permissions", async () => {
  const { client, url } = await startApi();
  await expect(new Cloudflare("wrong", ["shop.test"], url).add(RECORD, signal)).rejects.toThrow(
    /403: Invalid access token \(9109\); .*Zone Read and DNS Edit/,
  );
  await expect(client.add({ ...RECORD, name: "a.other.test" }, signal)).rejects.toThrow(
    /no zone for a\.other\.test; .*Zone Read/,
  );
});

test.each<[string, (response: ServerResponse) => unknown, object]>([
  [
    "a rate limit",
    (response) => fail(response.setHeader("retry-after", "300"), 429, 971, "Please wait"),
    { retryAfterMs: 300_000 },
  ],
  [
    "a chain of errors that quotes the token",
    (response) =>
      fail(response, 400, 6003, "Bad headers", { error_chain: [{ code: 6111, message: TOKEN }] }),
    { message: "Cloudflare responded with status 400: Bad headers (6003): TOKEN (6111)" },
  ],
  [
    "a failure with status 200",
    (response) => fail(response, 200, 1004, "DNS Validation Error"),
    { message: expect.stringContaining("(1004)") },
  ],
  [
    "an HTML page",
    (response) => response.writeHead(502).end("<html>"),
    { message: "Cloudflare responded with status 502" },
  ],
  [
    "endless pages",
    (response) => response.end('{"success":true,"result":[],"result_info":{"total_pages":1e9}}'),
    { message: "Cloudflare returned more than 20 pages" },
  ],
])("add reports %s", async (_, respond, expected) => {
  const { client } = await startApi((_method, response) => respond(response));
  await expect(client.add(RECORD, signal)).rejects.toMatchObject(expected);
});

test("a secret that is not only a token is rejected without being quoted", () => {
  expect(() => new Cloudflare("CF_API_TOKEN=abc", [])).toThrow(
    /^the secret must be only the API token[^=]*$/,
  );
});
