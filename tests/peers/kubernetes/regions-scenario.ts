/**
 * Two clusters with the same pod addresses, as two regions. `ams` has two edges and `fra` has one.
 * Clients send requests to an edge in `ams` throughout, and none may fail while pods, edges and the
 * API server change.
 */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { errorText } from "#base/errors.ts";
import type { Pod } from "#proxy/control/sources/kubernetes/core/resources.ts";
import { run } from "../../network/lab/namespace.ts";
import { SANDBOX_DIRECTORY } from "../../network/lab/sandbox.ts";
import { until } from "../../support/request-fixture.ts";
import { Cluster, createNetwork } from "./cluster.ts";
import { Edge, LAB_VALUES } from "./edge.ts";
import {
  deployment,
  DEPLOYMENTS,
  gateway,
  GATEWAYS,
  ingress,
  podTemplate,
  route,
  ROUTES,
  service,
  SERVICES,
  SLICES,
} from "./manifests.ts";
import { PodRunner } from "./pod-runner.ts";

const HOST = "shop.example";
let responseCount = 0;
/** True while pods are killed until their EndpointSlice shows it, and while the clients' edge restarts. */
let mayFail = false;
const [CERTIFICATE, KEY] = [
  join(SANDBOX_DIRECTORY, "shop.pem"),
  join(SANDBOX_DIRECTORY, "shop.key"),
];

process.on("exit", (code) => code === 0 || Edge.printLogs());
await createNetwork();
const subject = ["-subj", `/CN=${HOST}`, "-addext", `subjectAltName=DNS:${HOST}`];
await run([
  "openssl",
  "req",
  "-x509",
  "-newkey",
  "rsa:2048",
  "-nodes",
  ...subject,
  "-out",
  CERTIFICATE,
  "-keyout",
  KEY,
]);
const [ams, fra] = await Promise.all([startCluster("ams", 1), startCluster("fra", 2)]);
const pods = new PodRunner(ams);
void new PodRunner(fra);
const first = await Edge.create(ams, 1);
await first.start();
await until("the first edge holds the Lease", () => first.isLeader);
const TOKEN_FLAGS = ["--role", "edge", "--region", "fra", "--new-region"];
const [token] = /patina1_\S+/.exec(await first.cli("join-token", "create", ...TOKEN_FLAGS))!;
const [second, remote] = await Promise.all([addEdge(ams, 2), addEdge(fra, 1, token)]);
assert.equal(existsSync(remote.fileOf("ca")), false, "a further region has CA keys");

await step(
  "each region serves the hostname from its own pods, with the shared certificate",
  async () => {
    for (const [edge, label] of [
      [first, "ams"],
      [second, "ams"],
      [remote, "fra"],
    ] as const) {
      await servedBy(edge, label);
      const flags = [
        "-fs",
        "--noproxy",
        "*",
        "--cacert",
        CERTIFICATE,
        "--resolve",
        `${HOST}:443:${edge.ip}`,
      ];
      await until(
        `${edge.name} serves HTTPS`,
        async () => (await run(["curl", ...flags, `https://${HOST}/`])) !== "",
      );
    }
    const sql = "SELECT region FROM patina_region_apps WHERE room > 0";
    await until("ams knows fra's pods", async () =>
      (await second.cli("--global", "query", sql)).includes("fra"),
    );
    await until("fra's gateway is ready", async () =>
      /fra +in +1 gateways +[1-9]/.test(await second.cli("regions")),
    );
  },
);

// A failed request is an unhandled rejection, which ends the scenario.
const clients = [sendRequests(), sendRequests()];

await step("an Ingress is served and gets its address, and a rival is rejected", async () => {
  const pathIn = (namespace: string) =>
    `/apis/networking.k8s.io/v1/namespaces/${namespace}/ingresses`;
  const untilStatus = (namespace: string, entry: object) =>
    until(`the Ingress in ${namespace} has its status`, async () => {
      const object = await ams.api.call<{ status: object }>(`${pathIn(namespace)}/old`);
      return isDeepStrictEqual(object.status, { loadBalancer: { ingress: [entry] } });
    });
  const manifest = ingress("old", { host: "old.example", service: "shop" });
  await ams.create(pathIn("default"), manifest);
  await servedBy(second, "ams", "old.example");
  await ams.create("/api/v1/namespaces", { metadata: { name: "rival" } });
  await ams.create(pathIn("rival"), manifest);
  await untilStatus("rival", { ports: [{ port: 80, protocol: "TCP", error: "HostnameConflict" }] });
  await until("the rival has an Event", async () =>
    JSON.stringify(await ams.api.call("/api/v1/namespaces/rival/events")).includes(
      "old.example overlaps",
    ),
  );
  await ams.patch("/api/v1/namespaces/patina/services/patina/status", {
    status: { loadBalancer: { ingress: [{ ip: "192.0.2.1" }] } },
  });
  await untilStatus("default", { ip: "192.0.2.1" });
  await servedBy(second, "ams", "old.example");
  await ams.api.call(`${pathIn("rival")}/old`, { method: "DELETE" });
});

await step("a rolling update replaces all pods", async () => {
  pods.stopDelayMs = 5_000;
  await ams.patch(`${DEPLOYMENTS}/shop`, { spec: { template: podTemplate("shop", "ams-2") } });
  await until("the old pods are deleted", () => hasPods(2, "ams-2"));
  await servedBy(second, "ams-2");
});

await step(
  "the last pod in ams terminates, and requests go to fra while it still runs",
  async () => {
    pods.stopDelayMs = Infinity;
    await ams.patch(`${DEPLOYMENTS}/shop`, { spec: { replicas: 0 } });
    await servedBy(second, "fra");
    pods.stopDelayMs = 0;
    await ams.patch(`${DEPLOYMENTS}/shop`, { spec: { replicas: 2 } });
    await until("the terminating pods are deleted", () => hasPods(2, "ams-2"));
    await servedBy(second, "ams-2");
  },
);

await step("every pod in ams stops, and requests go to fra", async () => {
  mayFail = true;
  await ams.patch(`${DEPLOYMENTS}/shop`, { spec: { replicas: 0 } });
  await until("the endpoints have changed", async () => {
    const slices = await ams.api.call(`${SLICES}?labelSelector=kubernetes.io/service-name=shop`);
    return !JSON.stringify(slices).includes('"ready":true');
  });
  mayFail = false;
  await servedBy(second, "fra");
  await servedBy(first, "fra");
});

await step("the pods in ams return, and so do the requests", async () => {
  await ams.patch(`${DEPLOYMENTS}/shop`, { spec: { replicas: 1 } });
  await servedBy(second, "ams-2");
});

await step("the API server is down for longer than the Lease lasts", async () => {
  await ams.killApiServer();
  await until("the first edge has stopped publishing", () => !first.isLeader);
  await until("the problem is shown", async () =>
    (await status(first)).includes("cannot use the Lease"),
  );
  await ams.startApiServer();
  await addRoute("after-outage");
});

await step("the token is rotated, and the old one becomes invalid", async () => {
  const accounts = "/api/v1/namespaces/patina/serviceaccounts";
  await ams.api.call(`${accounts}/patina`, { method: "DELETE" });
  await ams.create(accounts, { metadata: { name: "patina" } });
  await until("the old token is rejected", () =>
    first.log.some((line) => line.includes("status 401")),
  );
  await Promise.all([first.rotateToken(), second.rotateToken()]);
  await addRoute("after-rotation");
});

await step(
  "the publishing edge is killed, and the other takes over what changed meanwhile",
  async () => {
    // Either edge may have acquired the Lease after the outages.
    if (!first.isLeader) {
      await ams.patch("/apis/coordination.k8s.io/v1/namespaces/patina/leases/patina", {
        spec: { holderIdentity: first.name },
      });
      await until("the first edge holds the Lease", () => first.isLeader && !second.isLeader);
    }
    await first.kill();
    await ams.api.call(`${ROUTES}/after-outage`, { method: "DELETE" });
    await addRoute("after-handover");
    await until(
      "the deleted route is gone",
      async () => (await second.request("after-outage.example")).status === 404,
    );
    const sql = "SELECT DISTINCT node_id FROM machines UNION SELECT node_id FROM hostnames";
    await until(
      "the second edge owns all objects",
      async () => (await second.cli("query", sql)).trim() === second.name,
    );
    await servedBy(second, "ams-2");
  },
);

await step("the killed edge returns, and the publishing edge's process is replaced", async () => {
  await first.start();
  await second.cli("upgrade");
  await addRoute("after-restart");
  await servedBy(first, "ams-2");
});

await step("no edge has a problem or a conflict with the other region", async () => {
  for (const edge of [first, second, remote]) {
    await until(
      `${edge.name} has no problem`,
      async () => !/kubernetes source|k8s:/.test(await status(edge)),
    );
    assert.deepEqual(
      edge.log.filter((line) => line.includes("name-claimed")),
      [],
    );
  }
});
process.stdout.write(
  `${clients.length} clients got ${responseCount} responses, and no request failed\n`,
);

await step("an edge that restarts while its only peer is dead publishes new routes", async () => {
  mayFail = true;
  await first.kill();
  await second.stop();
  await second.start();
  await until("the edge holds the Lease", () => second.isLeader, 180_000);
  await addRoute("without-peers");
});
process.exit(0);

async function startCluster(name: string, index: number): Promise<Cluster> {
  const cluster = await Cluster.start(name, index);
  await cluster.helm(["install", "--create-namespace", "patina"], LAB_VALUES);
  const data = {
    "tls.crt": readFileSync(CERTIFICATE, "base64"),
    "tls.key": readFileSync(KEY, "base64"),
  };
  await cluster.create("/api/v1/namespaces/default/secrets", {
    metadata: { name: "shop" },
    type: "kubernetes.io/tls",
    data,
  });
  const tls = { certificateRefs: [{ name: "shop" }] };
  await cluster.create(GATEWAYS, gateway({ name: "https", protocol: "HTTPS", port: 443, tls }));
  await cluster.create(SERVICES, service("shop", { app: "shop" }));
  await cluster.create(DEPLOYMENTS, deployment("shop", 2, name));
  await cluster.create(ROUTES, route("shop", { host: HOST, service: "shop" }));
  return cluster;
}

async function addEdge(cluster: Cluster, number: number, joinToken = ""): Promise<Edge> {
  const edge = await Edge.create(cluster, number, { joinToken });
  await edge.start();
  return edge;
}

async function step(title: string, work: () => Promise<void>): Promise<void> {
  process.stdout.write(`${(performance.now() / 1_000).toFixed(0)} s: ${title}\n`);
  await work();
}

async function sendRequests(): Promise<never> {
  for (;;) {
    const isExcused = mayFail;
    const failure = await second
      .request(HOST)
      .then(({ status, text }) => (status === 200 ? null : `status ${status}: ${text}`), errorText);
    if (!isExcused && !mayFail) assert.equal(failure, null, "a request has failed");
    responseCount += 1;
    await sleep(20);
  }
}

async function servedBy(edge: Edge, label: string, host = HOST): Promise<void> {
  await until(`${edge.name} sends requests to ${label}`, async () =>
    (await edge.request(host)).text.includes(`"service": "${label}"`),
  );
}

/** Returns whether `ams` has only this many pods, all running with this label. */
async function hasPods(count: number, label: string): Promise<boolean> {
  const { items } = await ams.api.call<{ items: Pod[] }>("/api/v1/namespaces/default/pods");
  const isCurrent = (pod: Pod): boolean =>
    pod.status?.phase === "Running" &&
    !pod.metadata.deletionTimestamp &&
    JSON.stringify(pod).includes(label);
  return items.length === count && items.every(isCurrent);
}

/** Checks that a new route takes effect and gets its status. */
async function addRoute(name: string): Promise<void> {
  await ams.create(ROUTES, route(name, { host: `${name}.example`, service: "shop" }));
  await until(
    `${name} is served`,
    async () => (await second.request(`${name}.example`)).status === 200,
  );
  await until(`${name} is accepted`, async () =>
    JSON.stringify(await ams.api.call(`${ROUTES}/${name}`)).includes('"Accepted"'),
  );
}

/** `patina status` exits with an error if there are problems. */
function status(edge: Edge): Promise<string> {
  return edge.cli("status").catch((error: unknown) => (error as { stdout: string }).stdout);
}
