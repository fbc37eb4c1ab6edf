/** Runs Patina with a cluster per region. Only addresses and certificates are configured. */
import { createCertificateAuthority } from "#replica/driver/certificates/certificates.ts";
import { writeHostFiles } from "#tests/network/lab/host-config.ts";
import { startSecureCluster } from "#tests/network/lab/secure-cluster.ts";
import { until } from "#tests/support/request-fixture.ts";
import { hostnameOf, nameOf } from "../../platform/workload.ts";
import { forEachConcurrently, poll } from "../polling.ts";
import type { Stack, Testbed } from "../testbed.ts";
import { CHECK, type Machine, placementsOf, range } from "../topology.ts";

export async function startPatina(testbed: Testbed): Promise<Stack> {
  const { hosts } = testbed;
  const authority = await createCertificateAuthority({ nowMs: Date.now() });
  for (const host of hosts) {
    // The lab sets the number of threads, and 0 restores the default.
    const overrides = host.isEdge ? [{ proxy: { threads: 0 } }] : [];
    await writeHostFiles(host, { hosts, authority, overrides });
  }
  await forEachConcurrently(hosts, STARTING_MAX, async (host) => {
    host.startPatina();
    await until(`${host.name} is ready`, () => host.isReady());
  });
  return await publishApps(testbed);
}

/** Like `startPatina`, but with the defaults of `patina init`, so that edges use the relay. */
export async function startPatinaWithRelay(testbed: Testbed): Promise<Stack> {
  await startSecureCluster(testbed.hosts);
  return await publishApps(testbed);
}

/** Like `startPatinaWithRelay`, but for Patina 0.8, whose `init` enables the relay only with `--secure`. */
export async function startReleasedPatina(testbed: Testbed): Promise<Stack> {
  await startSecureCluster(testbed.hosts, () => [], ["--secure"]);
  return await publishApps(testbed);
}

async function publishApps(testbed: Testbed): Promise<Stack> {
  await forEachConcurrently([...testbed.machines], WRITES_MAX, (one) => publish(testbed, one));
  await forEachConcurrently(range(testbed.apps), WRITES_MAX, async (app) => {
    const { regional } = testbed.host(placementsOf(app)[0]!.host);
    await regional.put(`/v1/hostnames/${hostnameOf(app)}`, { app: nameOf(app) });
  });
  // These are the steps of `patina deploy`.
  return {
    async add(machine) {
      await publish(testbed, machine);
      await poll(`${machine.id} passes its check`, () => isPassing(testbed, machine));
    },
    async remove(machine, stop) {
      await requestOwner(testbed, machine, "POST", "/drain");
      await stop();
      await requestOwner(testbed, machine, "DELETE", "");
    },
  };
}

async function publish(testbed: Testbed, { id, app, region, host, port }: Machine): Promise<void> {
  const { ip, regional } = testbed.host(host);
  const { path, interval, timeout, failures } = CHECK;
  await regional.put(`/v1/machines/${id}`, {
    app: nameOf(app),
    region,
    state: "started",
    services: [{ name: "web", address: `${ip}:${port}` }],
    checks: [
      {
        name: "up",
        service: "web",
        type: "http",
        path,
        interval,
        timeout,
        failure_threshold: failures,
      },
    ],
  });
}

async function isPassing(testbed: Testbed, { id, region }: Machine): Promise<boolean> {
  const { status, text } = await testbed.edge(region).regional.request("GET", `/v1/machines/${id}`);
  if (status !== 200) return false;
  return (JSON.parse(text) as { checks: { status: string }[] }).checks[0]?.status === "passing";
}

async function requestOwner(
  testbed: Testbed,
  { id, host }: Machine,
  method: string,
  suffix: string,
): Promise<void> {
  const path = `/v1/machines/${id}${suffix}`;
  const { status, text } = await testbed.host(host).regional.request(method, path);
  if (status !== 200) throw new Error(`${host}: ${method} ${path}: ${status} ${text}`);
}

/** Number of hosts that start at the same time. */
const STARTING_MAX = 3;
const WRITES_MAX = 64;
