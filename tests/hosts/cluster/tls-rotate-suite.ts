/**
 * Tests rotating the CA of a three-host cluster with `patina tls rotate`, running each step twice.
 */
import { X509Certificate } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost } from "../../support/cluster-fixture.ts";
import { callPatina, type CommandOutcome } from "../../support/command-fixture.ts";

let ca: string;
let hosts: readonly TestHost[];

/** Declares the test, which needs a cluster of the workers `one`, `two` and `three`. */
export function describeTlsRotation(clusterOf: () => Cluster): void {
  test("every rotation step is idempotent, and fails if a member has not finished the previous step", async () => {
    const cluster = clusterOf();
    const one = cluster.host("one");
    const two = cluster.host("two");
    const three = cluster.host("three");
    hosts = [one, two, three];
    ca = join(cluster.folder, "ca");
    mkdirSync(ca);
    writeFileSync(join(ca, "ca.pem"), readFileSync(join(one.folder, "ca.pem")));
    writeFileSync(join(ca, "ca.key"), cluster.authorityKeyPem, { mode: 0o600 });
    await waitForAllAlive();
    const former = fingerprint(join(ca, "ca.pem"));
    expect((await rotate("trust", one)).stderr).toContain("create it with patina tls rotate begin");
    await twice("begin", null);
    await step("trust", one, two);
    // The third host does not trust the new CA yet, so it would reject a new certificate.
    const early = await rotate("issue", one);
    expect(early.code).toBe(EXIT.config);
    expect(early.stderr).toContain(`${three.gossip}: refused by the peer: unknown authority`);
    await step("trust", three);
    await step("issue", one, two);
    expect((await rotate("forget", one)).stderr).toContain(`${three.gossip}: peer's certificate`);
    await step("issue", three);
    await step("forget", one, two, three);
    await twice("end", null);
    for (const host of hosts) {
      expect(fingerprint(join(host.folder, "ca.pem"))).toBe(fingerprint(join(ca, "ca.pem")));
    }
    await waitForAllAlive();
    expect(fingerprint(join(ca, "ca.pem"))).not.toBe(former);
    // Writes must still replicate over the new connections.
    await three.put("/v1/apps/rotated", { name: "rotated" });
    for (const host of [one, two]) {
      await until("the row is replicated", async () => {
        return (await host.api("GET", "/v1/apps/rotated")).status === 200;
      });
    }
  });
}

async function waitForAllAlive(): Promise<void> {
  for (const host of hosts) {
    await until("all members are alive", async () => {
      const { members } = await host.status();
      return members.filter(({ state }) => state === "alive").length === hosts.length - 1;
    });
  }
}

/**
 * Runs a step on each host, twice on the cluster's first host, and reloads the certificates with
 * SIGHUP.
 */
async function step(name: string, ...at: readonly TestHost[]): Promise<void> {
  for (const host of at) {
    const from = host.log.length;
    if (host === hosts[0]) await twice(name, host);
    else expect(await rotate(name, host)).toMatchObject({ code: EXIT.ok, stderr: "" });
    host.signal("SIGHUP");
    await host.logged("gossip-certificates-reloaded", { from });
  }
}

async function twice(name: string, host: TestHost | null): Promise<void> {
  const first = await rotate(name, host);
  expect(first).toMatchObject({ code: EXIT.ok, stderr: "" });
  const again = await rotate(name, host);
  expect(again).toMatchObject({ code: EXIT.ok, stderr: "" });
  expect(again.stdout).toMatch(/already|no rotation is in progress/);
}

async function rotate(name: string, host: TestHost | null): Promise<CommandOutcome> {
  const config = host === null ? [] : ["--config", host.configFile];
  return await callPatina(["tls", "rotate", name, "--ca", ca, ...config]);
}

function fingerprint(file: string): string {
  return new X509Certificate(readFileSync(file)).fingerprint256;
}
