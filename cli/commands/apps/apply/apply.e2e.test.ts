/** Tests `patina apply` against a stand-in API on which another host wins a race. */
import { once } from "node:events";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { callPatina } from "#tests/support/command-fixture.ts";

test.each([
  ["succeeds", "shop", { code: 0, stdout: expect.stringContaining("1 unchanged") }],
  ["fails", "other", { code: 12, stderr: expect.stringContaining("is owned by node one") }],
])("apply %s if another host has just given the hostname to the app %s", async (_, app, result) => {
  let isPublished = false;
  const server = createServer((request, response) => {
    isPublished ||= request.method === "PUT";
    const rejection = { error: "shop.test is owned by node one", code: "STORE_OWNER" };
    if (request.method === "PUT") response.writeHead(409).end(JSON.stringify(rejection));
    else if (isPublished) response.end(JSON.stringify({ id: "shop.test", app, node: "one" }));
    else response.writeHead(404).end("{}");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-apply-"));
  const file = join(directory.path, "shop.json");
  writeFileSync(file, JSON.stringify({ hostnames: [{ id: "shop.test", app: "shop" }] }));
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  expect(await callPatina(["apply", file, "--api-addr", address])).toMatchObject(result);
});
