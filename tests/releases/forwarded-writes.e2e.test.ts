/** Sends writes with a cluster token to a cluster in which one edge runs 0.8, which serves no forwarded request. */
import { rmSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { TOLERANT_CONFIG } from "../repository/example-session.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { startPatina } from "../support/process-fixture.ts";
import { until } from "../support/request-fixture.ts";
import { TokenCluster } from "../support/token-cluster.ts";

test(
  "a write for an owner that runs 0.8 names it, and such an edge gets no new objects",
  { timeout: 300_000 },
  async ({ skip }) => {
    const tree = await earlierTree(RELEASES["0.8"]);
    if (!tree.ok) return skip(tree.error);
    onTestFinished(() => rmSync(tree.value, { recursive: true, force: true }));
    await using cluster = await TokenCluster.start();
    // This name sorts before `first`, so an upgraded edge would be the coordinator.
    await cluster.platform.addOnFreePorts("earlier", "--role=edge");
    const args = ["run", "--config", cluster.platform.path("earlier", "../patina.toml")];
    const edge = startPatina(args, { code: tree.value, env: TOLERANT_CONFIG });
    onTestFinished(() => edge.end());
    const put = (app: string) =>
      cluster.call("first", `PUT /v1/apps/${app}`, { token: cluster.admin, body: {} });
    await until("the earlier edge has published an app", async () => {
      if (edge.hasEnded) throw new Error(edge.output.stderr);
      await cluster.call("earlier", "PUT /v1/apps/old", { body: {} });
      const paths = ["apps/old", "nodes/earlier"].map((path) =>
        cluster.call("first", `GET /v1/${path}`),
      );
      return (await Promise.all(paths)).every(({ status }) => status === 200);
    });
    await until("it is a member", async () => (await put("old")).status !== 503);
    expect(await put("old")).toMatchObject({
      status: 501,
      json: {
        code: "MEMBER_OUTDATED",
        error: expect.stringMatching(/earlier.*0\.8.*nothing was changed/),
      },
    });
    expect((await put("new")).status).toBe(200);
    expect((await cluster.call("first", "GET /v1/apps/new")).json.node).toBe("first");
    await edge.end();
  },
);
