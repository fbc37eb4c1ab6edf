/** Tests how the API server serves the dashboard's files. `tests/peers/dashboard/` runs them in a browser. */
import { Script } from "node:vm";
import { gunzipSync } from "node:zlib";
import { buffer } from "node:stream/consumers";
import { afterAll, beforeAll, expect, test } from "vitest";
import { ApiFixture } from "#replica/api/api-fixture.ts";

let open: ApiFixture;
let guarded: ApiFixture;

beforeAll(async () => {
  open = await ApiFixture.start();
  guarded = await open.startSibling({ server: { bearerToken: "secret" } });
});

afterAll(async () => {
  await guarded.stop();
  await open.stop();
});

test("the page loads without a token, under a policy that allows only its own origin", async () => {
  const { status, headers, text } = await guarded.call({ path: "/dashboard/" });
  expect(status).toBe(200);
  expect(headers).toMatchObject({
    "content-type": "text/html; charset=utf-8",
    "x-content-type-options": "nosniff",
  });
  expect(headers["set-cookie"]).toBeUndefined();
  const policy = String(headers["content-security-policy"]).split("; ");
  for (const name of ["default-src", "frame-ancestors", "form-action", "base-uri"]) {
    expect(policy).toContain(`${name} 'none'`);
  }
  const sources = new Set(policy.flatMap((directive) => directive.split(" ").slice(1)));
  expect(sources).toEqual(new Set(["'none'", "'self'", "'script'"]));
  expect(text).not.toMatch(/\/\/|<style|<script(?![^>]* src=)/);
});

test("every file that the page refers to is served, and its modules import only each other", async () => {
  const { text: html } = await open.call({ path: "/dashboard/" });
  const paths = [...html.matchAll(/(?:href|src)="([^"]+)"/g)].map(([, to]) => `/dashboard/${to}`);
  expect(paths).toContain("/dashboard/vendor/uplot.mjs");
  for (const path of paths) {
    const { status, headers, text } = await open.call({ path });
    expect({ path, status }).toEqual({ path, status: 200 });
    if (!headers["content-type"]?.startsWith("text/javascript")) continue;
    for (const [, specifier = ""] of text.matchAll(/\bfrom\s*"([\w./#-]+)"/g)) {
      expect(paths).toContain(new URL(specifier, `http://edge${path}`).pathname);
    }
  }
});

test("a TypeScript module is served as JavaScript", async () => {
  const { text } = await open.call({ path: "/dashboard/data/format.ts" });
  const script = new Script(`${text.replaceAll(/^export /gm, "")}; formatBytes(1500)`);
  expect(script.runInNewContext()).toBe("1.5 kB");
});

test.each([
  "/dashboard/tsconfig.json",
  "/dashboard/../v1/status",
  "/dashboard/%2e%2e/v1/status",
  "/dashboard/../replica.ts",
  "/dashboard/..%2freplica.ts",
  "/dashboard//main.ts",
])("%s is not a file of the page and gets 404", async (path) => {
  expect(await guarded.call({ path })).toMatchObject({
    status: 404,
    text: expect.stringContaining("API_NO_ROUTE"),
  });
});

test("the API still needs the token in the Authorization header", async () => {
  const headers = { cookie: "patina-token=secret", accept: "text/html" };
  for (const path of [
    "/v1/status",
    "/v1/status?token=secret",
    "/dashboards",
    "/v1/x?/dashboard/",
  ]) {
    expect((await guarded.call({ path, headers })).status).toBe(401);
  }
});

test("without a token, the page is not served under a foreign hostname", async () => {
  const headers = { host: "rebound.example" };
  expect((await open.call({ path: "/dashboard/", headers })).status).toBe(403);
});

test("a browser is redirected from the root path, and other clients get 404", async () => {
  for (const path of ["/", "/dashboard"]) {
    const { status, headers } = await guarded.call({ path, headers: { accept: "text/html" } });
    expect([status, headers.location]).toEqual([302, "./dashboard/"]);
  }
  expect((await open.call({ path: "/" })).status).toBe(404);
});

test("a file supports gzip, HEAD and revalidation, and rejects other methods", async () => {
  const path = "/dashboard/main.ts";
  const plain = await open.call({ path, headers: { "accept-encoding": "gzip;q=0" } });
  expect(plain.headers["content-encoding"]).toBeUndefined();
  const gzipped = await open.open({ path, headers: { "accept-encoding": "br, gzip" } });
  expect(gunzipSync(await buffer(gzipped)).toString()).toBe(plain.text);
  const head = await open.call({ method: "HEAD", path });
  expect(head.headers["content-length"]).toBe(plain.headers["content-length"]);
  const headers = { "if-none-match": plain.headers.etag! };
  expect((await open.call({ path, headers })).status).toBe(304);
  expect((await open.call({ path: "/dashboard/", headers })).status).toBe(200);
  expect((await open.call({ method: "POST", path })).status).toBe(405);
});

test("the page is also served over HTTP/2", async () => {
  const http2 = await open.startSibling({ httpVersion: 2 });
  try {
    expect((await http2.call({ path: "/dashboard/" })).text).toContain("<title>Patina</title>");
  } finally {
    await http2.stop();
  }
});
