/** Follows the remedies for hosts that are expired, removed, down or cut off, with real processes. */
import { once } from "node:events";
import { createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { RelayHosts } from "../../support/relay-hosts-fixture.ts";
import { awaitProblem, followRemedy, POLL } from "../../support/remedy-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const SLOW = { timeout: 400_000 };
const ROLES = ["worker", "restricted", "outbound"] as const;

test(
  "after a long shutdown the signer renews itself, and a token readmits each other kind of host, also after its removal",
  SLOW,
  async () => {
    const hosts = await start(...ROLES);
    await stopAll(hosts, ...ROLES);
    await expire(hosts, { first: 130, worker: 130, restricted: 130, outbound: 130 });
    await Promise.all(["first", ...ROLES].map((host) => hosts.start(host)));
    const readmit = async (host: string, problem: RegExp): Promise<void> => {
      await followRemedy(hosts.configFile(host), problem, async (text) => {
        await hosts.platform.succeed(host, "join", await hosts.platform.tokenFrom(text));
      });
      await expect.poll(() => hosts.request(host), POLL).toBe("ok");
    };
    for (const host of ROLES) await readmit(host, /^RENEWAL .* more than 30 days ago.*/m);
    for (const host of ["first", ...ROLES])
      await expect
        .poll(() => hosts.platform.succeed(host, "status"), POLL)
        .not.toMatch(/^(?:RENEWAL|EXPIRED|ISOLATED)/m);

    for (const host of IS_FULL ? ROLES : ["worker"]) {
      await hosts.platform.succeed("first", "hosts", "remove", host);
      await expect.poll(() => hosts.request(host), POLL).not.toBe("ok");
      await followRemedy(hosts.configFile(host), /has been removed from the cluster/, async () => {
        const { stderr } = await hosts.platform.run(host, "tls", "renew");
        await hosts.platform.succeed(host, "join", await hosts.platform.tokenFrom(stderr));
      });
      await expect.poll(() => hosts.request(host), POLL).toBe("ok");
    }
  },
);

test.runIf(IS_FULL)(
  "patina tls renew ends a failed renewal once the signer is back, and accept-loss ends the wait for a peer",
  SLOW,
  async () => {
    const hosts = await start("worker", "outbound");
    await stopAll(hosts, "worker", "outbound");
    await expire(hosts, { worker: 40 });
    await Promise.all([hosts.start("worker"), hosts.start("outbound")]);
    await followRemedy(hosts.configFile("worker"), /no peer has confirmed.*sync accept-loss/, () =>
      hosts.platform.succeed("worker", "sync", "accept-loss", "--yes"),
    );
    const due = /^RENEWAL .* cannot be renewed.*\n.*`patina tls renew`/m;
    const notDue = /^RENEWAL .* not due yet.*\n.*`patina tls renew`/m;
    await followRemedy(hosts.configFile("worker"), due, () =>
      followRemedy(hosts.configFile("outbound"), notDue, async () => {
        await hosts.platform.startSigner("first");
        for (const host of ["worker", "outbound"])
          await hosts.platform.succeed(host, "tls", "renew");
      }),
    );
  },
);

test.runIf(IS_FULL)(
  "patina join --signer reconnects an outbound-only host to an edge that has a new address",
  SLOW,
  async () => {
    const hosts = await start("outbound");
    const { platform } = hosts;
    const token = await platform.token("--outbound-only", "--name=outbound");
    await hosts.supervisor("first").end();
    const ca = platform.path("first", "ca");
    await platform.succeed("first", "init", "--ca", ca, "--addr=127.0.0.2");
    await hosts.start("first");
    const config = hosts.configFile("outbound");
    await awaitProblem(config, /do not reach the cluster.*patina join TOKEN --signer ADDRESS/);
    await followRemedy(config, /cannot open a session.*\n.*--signer ADDRESS/, async () => {
      const { stderr } = await platform.run("outbound", "join", token, "--signer=127.0.0.2");
      expect(stderr).toContain("run: patina reload");
      await platform.succeed("outbound", "reload");
    });
    await expect.poll(() => platform.succeed("outbound", "status"), POLL).not.toContain("--signer");
  },
);

test.runIf(IS_FULL)(
  "a host that is down leaves the status when it starts, or when patina hosts remove deletes its objects",
  SLOW,
  async () => {
    const hosts = await start("worker");
    const { platform } = hosts;
    await platform.addOnFreePorts("idle");
    await hosts.start("idle");
    await awaitProblem(hosts.configFile("first"), /2 alive[^]* idle \(ams\)/);
    await hosts.supervisor("worker").end();
    const down = (host: string) => new RegExp(`^DOWN .* ${host} is down.*\\n.*hosts remove`, "m");
    await followRemedy(hosts.configFile("first"), down("worker"), () => hosts.start("worker"));
    for (const [host, objects] of Object.entries({ worker: "take-over", idle: "delete" })) {
      await hosts.supervisor(host).end();
      await followRemedy(hosts.configFile("first"), down(host), () =>
        platform.succeed("first", "hosts", "remove", host, "--objects", objects),
      );
    }
  },
);

test.runIf(IS_FULL)(
  "patina relay check names a host whose relay has lost its port to another program",
  SLOW,
  async () => {
    const hosts = await start("restricted");
    const { platform } = hosts;
    await hosts.supervisor("restricted").end();
    const other = createServer((socket) => socket.destroy()).unref();
    await once(other.listen(platform.config("restricted").relay.port, "127.0.0.1"), "listening");
    await hosts.start("restricted");
    await expect.poll(() => hosts.request("restricted"), POLL).not.toBe("ok");
    const problem = /^RELAY .*restricted.*\n.*`patina relay check`/m;
    await followRemedy(hosts.configFile("first"), problem, async () => {
      const check = await platform.run("first", "relay", "check");
      expect(check.code).not.toBe(0);
      expect(check.stdout).toMatch(/^restricted +\S+ +(?!ready)\w/m);
      await hosts.supervisor("restricted").end();
      await once(other.close(), "close");
      await hosts.start("restricted");
      await expect.poll(() => hosts.request("restricted"), POLL).toBe("ok");
      await platform.succeed("first", "relay", "check");
    });
  },
);

test.runIf(IS_FULL)(
  "after 500 days a signer readmits a restricted host although its only peer was removed",
  SLOW,
  async () => {
    const hosts = await start("worker", "restricted");
    const { platform } = hosts;
    await platform.succeed("first", "hosts", "remove", "worker");
    await stopAll(hosts, "worker", "restricted");
    await expire(hosts, { restricted: 500 });
    await Promise.all([hosts.start("first"), hosts.start("restricted")]);
    const config = hosts.configFile("first");
    await followRemedy(config, /^REMOVED .* worker has been removed.*\n.*hosts remove/m, () =>
      platform.succeed("first", "hosts", "remove", "worker", "--objects=delete"),
    );
    await followRemedy(hosts.configFile("restricted"), /^RENEWAL .*/m, async (text) => {
      await platform.succeed("restricted", "join", await platform.tokenFrom(text), "--wait=1m");
    });
    await expect.poll(() => hosts.request("restricted"), POLL).toBe("ok");
    expect(await platform.succeed("first", "status")).not.toMatch(/^STALE/m);
  },
);

/** Starts the edge `first`, and one host with an app for each role. */
async function start(...roles: (typeof ROLES)[number][]): Promise<RelayHosts> {
  const hosts = await RelayHosts.create(...roles);
  onTestFinished(() => hosts.close());
  await Promise.all(roles.map((role) => hosts.start(role)));
  for (const role of roles) {
    await hosts.serve(role);
    await awaitProblem(hosts.configFile(role), /^needs +nothing/m);
  }
  return hosts;
}

async function stopAll(hosts: RelayHosts, ...others: string[]): Promise<void> {
  await Promise.all(["first", ...others].map((host) => hosts.supervisor(host).end()));
}

/** Gives stopped hosts the certificates that they would have after some days without a renewal. */
async function expire({ platform }: RelayHosts, daysByHost: Record<string, number>): Promise<void> {
  await platform.startSigner("first");
  for (const [host, days] of Object.entries(daysByHost)) await platform.expire(host, days);
  await platform.stopSigner("first");
}
