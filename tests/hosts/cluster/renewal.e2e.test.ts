import { expect, test } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { Platform } from "../../support/enrollment-fixture.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { runPatina, startPatina } from "../../support/process-fixture.ts";
import { get, until } from "../../support/request-fixture.ts";

test("a running host renews its certificates by itself, still acts as the signer after an upgrade, and alerts once it is removed from the cluster", async () => {
  const [gossip, api, metrics] = (await freePorts(3)) as [number, number, number];
  await using platform = await Platform.createPlain(
    "--role=worker",
    `--set=gossip.addr=127.0.0.1:${gossip}`,
    `--set=api.addr=127.0.0.1:${api}`,
    `--set=telemetry.prometheus.addr=127.0.0.1:${metrics}`,
  );
  platform.clockOffsetMs = -40 * DAY_MS;
  await platform.succeed("first", "tls", "renew");
  await platform.stopSigner("first");
  const daysLeft = (): number =>
    Math.round(
      (platform.certificate("first", "tls/client.pem").validToDate.getTime() - Date.now()) / DAY_MS,
    );
  expect(daysLeft()).toBe(50);

  const config = ["--config", platform.path("first", "../patina.toml")];
  const agent = startPatina(["agent", ...config], { env: TOLERANT_CONFIG });
  try {
    let log = "";
    agent.child.stderr!.on("data", (bytes: Buffer) => (log += bytes.toString()));
    await until("the renewed files are in use", () => log.includes("gossip-certificates-reloaded"));
    await until("both certificates are renewed", () => daysLeft() === 90);

    // The new process contacts the signer at startup, so it must have taken over the signer's port.
    await platform.succeed("first", "hosts", "remove", "first");
    expect(await runPatina(["upgrade", ...config], { env: TOLERANT_CONFIG })).toMatchObject({
      code: 0,
    });
    await until("the alert is counted", async () =>
      /^patina_alerts_total\{kind="certificate-renewal-failed"\} [1-9]/m.test(
        (await get(metrics, "/metrics")).text,
      ),
    );
    expect(log).toContain("the host first has been removed");
    expect(log).not.toContain("signer-failed");
  } finally {
    await agent.end();
  }
});
