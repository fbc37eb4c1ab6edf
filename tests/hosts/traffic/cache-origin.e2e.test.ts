/** Tests the cache in front of nginx, which serves files with its own validators, ranges and gzip. */
import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { afterEach, describe, expect, test } from "vitest";
import { outcomeOf } from "#proxy/filters/cache/cache-fixture.ts";
import { TestEdge } from "#proxy/testing/test-edge.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { startNginx } from "../../fuzz/nginx.ts";
import { needs } from "../../support/peer-tests.ts";

const stack = new TestStack();
afterEach(() => stack.close());

describe("with nginx as the origin", needs("nginx"), () => {
  test("an expired file is revalidated, and replaced once it has changed", async () => {
    const { edge, write } = await start("expires 0;");
    write("first", 1_000_000);
    const seen = [await edge.ask("/file"), await edge.ask("/file")];
    write("later", 2_000_000);
    seen.push(await edge.ask("/file"), await edge.ask("/file"));
    expect(seen.map((one) => `${one.body} ${outcomeOf(one)}`)).toEqual([
      "first fwd=uri-miss; stored",
      "first fwd=stale; fwd-status=304",
      "later fwd=stale; stored",
      "later fwd=stale; fwd-status=304",
    ]);
  });

  test("ranges and conditions get the same response from the cache as from nginx", async () => {
    const { edge, write } = await start("expires 1h;");
    write(randomBytes(300_000), 1_000_000);
    const { headers } = await edge.ask("/file", { headers: { range: "bytes=0-" } });
    await expect
      .poll(async () => outcomeOf(await edge.ask("/file", { headers: { range: "bytes=0-" } })))
      .toBe("hit");
    const [etag = "", modified = ""] = [headers.get("etag"), headers.get("last-modified")];
    const requests: Record<string, string>[] = [
      ...["0-0", "131071-131073", "-5", "299999-", "5-999999"].map((one) => ({
        range: `bytes=${one}`,
      })),
      ...[etag, modified, '"other"'].map((one) => ({ range: "bytes=1-2", "if-range": one })),
      ...[etag, `"x", W/${etag}`, '"other"'].map((one) => ({ "if-none-match": one })),
      { "if-modified-since": modified },
    ];
    for (const request of requests) {
      const cached = await edge.ask("/file", { headers: request });
      const direct = await edge.ask("/file", {
        headers: { ...request, "cache-control": "no-store" },
      });
      expect([request, outcomeOf(cached), outcomeOf(direct)]).toEqual([
        request,
        "hit",
        "fwd=bypass",
      ]);
      expect([request, cached.status, cached.headers.get("content-range")]).toEqual([
        request,
        direct.status,
        direct.headers.get("content-range"),
      ]);
      expect(cached.bytes.equals(direct.bytes)).toBe(true);
    }
  });

  test("a chunked gzip response and the plain file are separate variants", async () => {
    const { edge, write } = await start("expires 1h; gzip on; gzip_vary on; gzip_types *;");
    const text = randomBytes(100_000).toString("hex");
    write(text, 1_000_000);
    const gzip = { headers: { "accept-encoding": "gzip" } };
    for (const request of [gzip, {}]) await edge.ask("/file", request);
    const [compressed, plain] = [await edge.ask("/file", gzip), await edge.ask("/file")];
    expect([outcomeOf(compressed), outcomeOf(plain)]).toEqual(["hit", "hit"]);
    expect([gunzipSync(compressed.bytes).toString(), plain.body]).toEqual([text, text]);
  });
});

async function start(directives: string) {
  const root = mkdtempSync(join(tmpdir(), "patina-origin-"));
  stack.defer(() => rmSync(root, { recursive: true }));
  const port = await startNginx(
    stack,
    await stack.deadPort(),
    `location /file { root ${root}; ${directives} }`,
  );
  const edge = await TestEdge.start(stack, { overload: { loop_delay_ms: 0 } });
  edge.apply([hostnameRow(), settingsRow({ cache: true }), ...machineRows("nginx", { port })]);
  const write = (content: string | Buffer, modifiedSeconds: number): void => {
    writeFileSync(join(root, "file"), content);
    utimesSync(join(root, "file"), modifiedSeconds, modifiedSeconds);
  };
  return { edge, write };
}
