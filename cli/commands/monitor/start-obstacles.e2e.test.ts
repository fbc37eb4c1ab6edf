/** Tests `patina status` and `patina explain` on a host whose edge cannot start. */
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { callPatina } from "#tests/support/command-fixture.ts";

describe.each(["status", "explain a.test"])("patina %s on a stopped host", (command) => {
  async function errorWith(proxy: string): Promise<string> {
    const directory = mkdtempSync(join(tmpdir(), "patina-stopped-"));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const file = join(directory, "patina.toml");
    writeFileSync(file, `[proxy]\n${proxy}\n`);
    const { code, stderr } = await callPatina([...command.split(" "), "--config", file]);
    expect(code).toBe(11);
    return stderr;
  }

  test("names a misspelled config key", async () => {
    expect(await errorWith("trusted_proxy = []")).toMatch(/would fail[^]*proxy\.trusted_proxy/);
  });

  test("names the process that listens on the edge's port", async () => {
    await using server = createServer().listen(0, "127.0.0.1");
    await once(server, "listening");
    const { port } = server.address() as AddressInfo;
    expect(await errorWith(`http = "0.0.0.0:${port}"`)).toContain(
      `(PID ${process.pid}) already listens on port ${port}`,
    );
  });

  test("lists no obstacle if the config is valid and the port is free", async () => {
    expect(await errorWith('http = "127.0.0.1:0"')).not.toMatch(/would fail|not checked/);
  });
});
