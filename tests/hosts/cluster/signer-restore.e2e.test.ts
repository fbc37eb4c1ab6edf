import * as fs from "node:fs";
import { expect, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { freePortFlags, Platform } from "../../support/enrollment-fixture.ts";
import { startPatina, type PatinaProcess } from "../../support/process-fixture.ts";
import { get, until } from "../../support/request-fixture.ts";

test("a signer with only the CA keys gets removals and revocations from a member, which then renews there", async () => {
  const flags = ["--role=worker", "--set=gossip.cluster_id=7", ...(await freePortFlags())];
  await using platform = await Platform.createPlain(...flags);
  const running: PatinaProcess[] = [];
  await using _stop = {
    [Symbol.asyncDispose]: async () => void (await Promise.all(running.map((one) => one.end()))),
  };
  const start = async (host: string): Promise<void> => {
    const args = ["agent", "--config", platform.path(host, "../patina.toml")];
    const agent = startPatina(args, { env: TOLERANT_CONFIG });
    running.push(agent);
    await until(`${host} has started`, () => agent.output.stderr.includes("replica-started"));
  };
  const [valid, revoked] = [await platform.token("--reusable"), await platform.token("--reusable")];
  await platform.succeed("first", "join-token", "revoke", revoked);
  await platform.addOnFreePorts("removed");
  await platform
    .signer("first")
    .hosts.remove((await platform.signer("first").hosts.list()).hosts[1]!.id);
  await platform.addOnFreePorts("w");
  await platform.addOnFreePorts("r", "--role=restricted", "--name=r");
  await platform.stopSigner("first");
  await Promise.all([start("w"), start("r")]);
  await until("the status shows the failed renewal", async () =>
    /^RENEWAL .*would fail/m.test((await platform.run("w", "status")).stdout),
  );
  const { port } = splitHostPort(platform.config("r").telemetry.prometheus.addr!);
  await until("the restricted host reports its uplink", async () => {
    const { status, text } = await get(port, "/readyz");
    return status === 503 && text.includes("no member is connected");
  });
  const workerPort = splitHostPort(platform.config("w").telemetry.prometheus.addr!).port;
  await until("the worker is not ready without the cluster's data", async () => {
    const { status, text } = await get(workerPort, "/readyz");
    return status === 503 && text.includes("waiting for the cluster's data");
  });

  const keys = platform.path("keys", "");
  fs.mkdirSync(keys, { recursive: true });
  for (const file of ["ca.pem", "ca.key"])
    fs.copyFileSync(platform.path("first", `ca/${file}`), `${keys}/${file}`);
  const signer = `127.0.0.1:${(await freePorts(1))[0]}`;
  const place = ["--role=worker", "--region=ams", "--name=new", "--addr=127.0.0.1"];
  const sources = [`--ca=${keys}`, `--member=${platform.config("w").gossip.addr}`];
  const ports = [`--set=signer.addr=${signer}`, ...(await freePortFlags())];
  await platform.succeed("new", "init", ...sources, ...place, ...ports);
  expect(platform.config("new").gossip.cluster_id).toBe(7);
  await start("new");
  const hasRenewed = (host: string): boolean => {
    const file = platform.path(host, "tls/signers.json");
    return fs.existsSync(file) && fs.readFileSync(file, "utf8").includes(signer);
  };
  await until("the member has renewed at the new signer", () => hasRenewed("w"));
  // A member admits restricted hosts only once it is complete, and this one has never reached `first`.
  await platform.succeed("w", "sync", "accept-loss", "--yes");
  await until("the worker has stopped waiting", async () => {
    return !(await get(workerPort, "/readyz")).text.includes("waiting for the cluster's data");
  });
  await until("the restricted host has renewed there too", () => hasRenewed("r"));
  await until(
    "the failure has left the status",
    async () => !(await platform.succeed("w", "status")).includes("RENEWAL"),
  );

  const join = (host: string, token: string, name = host) =>
    platform.run(host, "join", token, `--name=${name}`, `--signer=${signer}`);
  expect((await join("a", revoked)).stderr).toContain("was revoked");
  expect((await join("removed", valid)).stderr).toContain("has been removed");
  expect((await join("a", valid, "w")).stderr).toContain("a host named w has already joined");
  expect(await join("a", valid)).toMatchObject({ code: 0 });
});
