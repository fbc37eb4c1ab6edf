import { rmSync } from "node:fs";
import { expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";

test("after a restore without a surviving member, patina tokens confirm ends the rejection of cluster tokens", async () => {
  await using cluster = await TokenCluster.start();
  const { platform } = cluster;
  const succeed = (...args: string[]) => platform.succeed("first", ...args);
  const call = (token: string) => cluster.call("first", "GET /v1/whoami", { token });
  const leaked = await cluster.createToken({ name: "leaked", scope: "admin" });
  const backup = platform.path("first", "../backup.db");
  await succeed("backup", backup);
  await succeed("tokens", "revoke", "leaked");
  await cluster.stop("first");
  rmSync(`${platform.config("first").db.path}.tokens-revoked`);
  await succeed("restore", backup, "--yes");
  await cluster.start("first");
  expect((await call(leaked)).status).toBe(503);
  await succeed("sync", "accept-loss", "--yes");

  const status = async () => (await platform.run("first", "status")).stdout;
  await until("the status names the command", async () =>
    /^TOKENS .*tokens confirm/m.test(await status()),
  );
  for (const token of [leaked, cluster.admin])
    expect((await call(token)).json).toMatchObject({ code: "TOKEN_UNAVAILABLE" });
  await succeed("tokens", "revoke", "leaked");
  expect(await succeed("tokens", "confirm")).toContain("now accept");
  expect([(await call(leaked)).status, (await call(cluster.admin)).status]).toEqual([401, 200]);
  await until("the problem has ended", async () => !(await status()).includes("TOKENS"));
}, 180_000);
