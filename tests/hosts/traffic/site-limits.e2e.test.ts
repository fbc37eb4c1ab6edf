/** Tests the limits of sites on edges whose hand-written config has no `[sites]` section. */
import { once } from "node:events";
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { expect, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { runPatina, startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

const TOKEN = "a-token-that-is-long-enough-for-the-api";

test("a site gets the relaxed profile, also from patina apply without a config, but an explicit limit wins", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-site-limits-"));
  await using app = createServer((request, response) =>
    request.resume().on("end", () => response.end()),
  );
  await once(app.listen(0, "127.0.0.1"), "listening");
  const [http = 0, api = 0, health = 0] = await freePorts(3);
  const config = join(directory.path, "edge.toml");
  const sites = join(directory.path, "sites");
  const backends = (app.address() as AddressInfo).port;
  const list = [
    { hostnames: "shop.test", backends },
    { hostnames: "large.test", backends, body_bytes_max: 5_000 },
  ];
  mkdirSync(sites);
  writeFileSync(join(sites, "a.json"), JSON.stringify({ sites: list }));
  const sections = {
    proxy: { http: `127.0.0.1:${http}`, body_bytes_max: 1_000 },
    api: { addr: `127.0.0.1:${api}`, authz: { "bearer-token": TOKEN } },
    telemetry: { prometheus: { addr: `127.0.0.1:${health}` } },
    sources: { files: { path: sites } },
  };
  writeFileSync(config, stringify(sections));
  await using stack = new AsyncDisposableStack();
  const edge = startPatina(["run", "--config", config], { env: TOLERANT_CONFIG });
  stack.defer(() => edge.end());
  const upload = async (host: string, bytes: number): Promise<number> =>
    (await send(http, "/", { method: "POST", headers: { host }, body: "x".repeat(bytes) })).status;
  for (const { hostnames } of list)
    await until(`${hostnames} is served`, async () => (await upload(hostnames, 1)) === 200);

  const stored = await send(api, "/v1/apps/shop.test", {
    headers: { authorization: `Bearer ${TOKEN}` },
  });
  expect(JSON.parse(stored.text)).toMatchObject({ settings: { limit_profile: "relaxed" } });
  expect([await upload("shop.test", 2_000), await upload("large.test", 2_000)]).toEqual([413, 200]);
  const apply = ["apply", sites, "--dry-run", "--api-addr", `127.0.0.1:${api}`];
  const { stdout } = await runPatina(apply, { env: { PATINA_API_TOKEN: TOKEN } });
  expect(stdout).toContain("0 to create, 0 to change");
});
