/**
 * `chart-scenario.ts` installs the chart and replaces all of its nodes. `chart-scenario.ts EARLIER_TREE`
 * instead upgrades an installation of release 0.3, whose files are in that directory.
 */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { run } from "../../network/lab/namespace.ts";
import { until } from "../../support/request-fixture.ts";
import { Cluster, createNetwork } from "./cluster.ts";
import { Edge, LAB_VALUES } from "./edge.ts";
import { gateway, GATEWAYS, route, ROUTES } from "./manifests.ts";

const [EARLIER_TREE = ""] = process.argv.slice(2);
const HOST = "shop.example";
const SECRET = "/api/v1/namespaces/patina/secrets/patina-ca";
const CURL = ["curl", "-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}"];
/** The route's Service does not exist. An edge without the route responds with 404. */
const ROUTED = 500;

process.on("exit", (code) => code === 0 || Edge.printLogs());
await createNetwork();
if (EARLIER_TREE === "") {
  const ams = await Cluster.start("ams", 1, { hasControllers: false });
  await replaceAllNodes(ams, await install(ams));
} else await upgrade();
process.exit(0);

async function install(cluster: Cluster) {
  note("two new pods race to create the cluster");
  await cluster.helm(["install", "--create-namespace", "patina"], LAB_VALUES);
  await addRoute(cluster);
  const [one, other] = await Promise.all([startEdge(cluster, 1), startEdge(cluster, 2)]);
  const keys = await keysIn(cluster);
  for (const edge of [one, other]) {
    assert.equal(readFileSync(edge.fileOf("ca/global/ca.key"), "base64"), keys["global.ca.key"]);
    await untilRouted(edge);
  }

  note("the defaults protect the API, expose the metrics and accept IPv6 clients");
  assert.equal(await one.namespace.run([...CURL, "http://127.0.0.1:8081/v1/apps"]), "401");
  assert.equal(await run([...CURL, `http://${one.ip}:9090/metrics`]), "200");
  if (existsSync("/proc/net/if_inet6"))
    assert.equal(await one.namespace.run([...CURL, "-H", `host: ${HOST}`, "[::1]"]), `${ROUTED}`);

  note("a new region, a revocation and a removal reach the Secret");
  const flags = ["--reusable", "--region", "lon", "--new-region"];
  const [valid, revoked] = [await createToken(one, ...flags), await createToken(one, ...flags)];
  await one.cli("join-token", "revoke", revoked);
  await other.kill();
  await one.cli("hosts", "remove", other.name);
  await until("the Secret has them", async () => {
    const data = await dataOf(cluster);
    const hosts = atob(data["hosts.json"] ?? "");
    return (
      "regions.lon.ca.key" in data && hosts.includes("_token.") && !hosts.includes('"removed":[]')
    );
  });
  const keysNow = await keysIn(cluster);
  assert.partialDeepStrictEqual(keysNow, keys);
  await one.kill();
  return { keys: keysNow, valid, revoked, removed: other };
}

async function replaceAllNodes(
  cluster: Cluster,
  { keys, valid, revoked, removed }: Awaited<ReturnType<typeof install>>,
): Promise<void> {
  note(
    "the chart is reinstalled on empty disks at new addresses, and one node has an earlier name",
  );
  await cluster.uninstall();
  await cluster.helm(["install", "patina"], LAB_VALUES);
  // In this order, both new nodes wait for the dead one.
  const newcomer = await Edge.create(cluster, 3);
  const edges = [newcomer, await Edge.create(cluster, 4, { nodeName: "node1" })] as const;
  await Promise.all(edges.map((edge) => edge.start()));
  for (const edge of edges) await untilRouted(edge);
  assert.deepEqual(await keysIn(cluster), keys);

  note("the new signers accept the valid token, and reject the revoked one and the removed host");
  const joinWith = (token: string) =>
    edges[0].cli("join", token, "--name", "worker", "--signer", edges[1].ip, "-c", "w/patina.toml");
  await assert.rejects(joinWith(revoked), /revoked/);
  await joinWith(valid);
  await assert.rejects(removed.boot(), /has been removed/);
  await until("the global cluster is complete", async () => {
    const status = await edges[0].cli("--global", "status").catch(outputOf);
    return status !== "" && !status.includes("INCOMPLETE");
  });
  note("the replacement has finished");
}

async function upgrade(): Promise<void> {
  note("release 0.3 is installed, with a first node and a second one");
  const cluster = await Cluster.start("fra", 2, { hasControllers: false });
  const values = { ...LAB_VALUES, firstNode: "node1" };
  await cluster.helm(["install", "--create-namespace", "patina"], values, EARLIER_TREE);
  await addRoute(cluster);
  const first = await Edge.create(cluster, 1, { tree: EARLIER_TREE });
  await first.start();
  const joinToken = await createToken(first);
  const second = await Edge.create(cluster, 2, { tree: EARLIER_TREE, joinToken });
  await untilRouted(first);
  const key = readFileSync(first.fileOf("ca/global/ca.key"), "base64");

  note("the upgrade stops until the values decide whether the API requires a token");
  const upgradeWith = (chosen: Record<string, unknown>) =>
    cluster.helm(["upgrade", "--reuse-values", "patina"], chosen);
  assert.match(await upgradeWith({}).catch(outputOf), /Not upgraded[^]*Set protectApi=true/);

  note("during the upgrade, no other node creates a CA");
  assert.match(await upgradeWith({ protectApi: false }), /WARNING: Any pod/);
  await second.boot({ joinToken });
  await assert.rejects(Edge.create(cluster, 3), /delete the pod on the node that has the CA/);
  await assert.rejects(dataOf(cluster), /status 404/);

  note("the first node imports its CA, and the second becomes a signer");
  await first.kill();
  await first.boot();
  assert.equal((await keysIn(cluster))["global.ca.key"], key);
  await second.boot({ joinToken });
  await Promise.all([first.start(), second.start()]);
  await untilRouted(second);
  assert.match(await second.cli("hosts", "list"), /fra-node1[^]*fra-node2/);
  assert.equal(await second.namespace.run([...CURL, "http://127.0.0.1:8081/v1/apps"]), "200");
  note("the upgrade has finished");
}

async function startEdge(cluster: Cluster, number: number): Promise<Edge> {
  const edge = await Edge.create(cluster, number);
  await edge.start();
  return edge;
}

async function addRoute(cluster: Cluster): Promise<void> {
  const certificates = await TestCertificates.create();
  const { certificatePem, keyPem } = await certificates.issue([HOST]);
  certificates.remove();
  await cluster.create("/api/v1/namespaces/default/secrets", {
    metadata: { name: "shop" },
    type: "kubernetes.io/tls",
    stringData: { "tls.crt": certificatePem, "tls.key": keyPem },
  });
  const tls = { certificateRefs: [{ name: "shop" }] };
  await cluster.create(GATEWAYS, gateway({ name: "https", protocol: "HTTPS", port: 443, tls }));
  await cluster.create(ROUTES, route("shop", { host: HOST, service: "missing" }));
}

/** The handshake fails unless the edge has the certificate, and the edge key that decrypts it. */
async function untilRouted({ name, ip }: Edge): Promise<void> {
  const command = [...CURL, "-k", "--resolve", `${HOST}:443:${ip}`, `https://${HOST}/`];
  await until(`${name} has the route`, async () => (await run(command)) === `${ROUTED}`);
}

async function createToken(edge: Edge, ...flags: readonly string[]): Promise<string> {
  const output = await edge.cli("join-token", "create", "--role", "edge", ...flags);
  return /patina1_\S+/.exec(output)![0];
}

async function dataOf(cluster: Cluster): Promise<Record<string, string>> {
  return (await cluster.api.call<{ data: Record<string, string> }>(SECRET)).data;
}

async function keysIn(cluster: Cluster): Promise<Record<string, string>> {
  const { "hosts.json": _hosts, ...keys } = await dataOf(cluster);
  return keys;
}

/** `patina status` exits with an error if there are problems. */
function outputOf(error: unknown): string {
  return (error as { stdout: string }).stdout;
}

function note(title: string): void {
  process.stdout.write(`${(performance.now() / 1_000).toFixed(0)} s: ${title}\n`);
}
