/**
 * `kubelet-scenario.ts IMAGES` installs the chart with its default values on a node in a guest, which gets
 * the images of that `docker save` file. The control plane runs outside the guest.
 */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { Cluster, createNetwork } from "../../peers/kubernetes/cluster.ts";
import { ingress, service, SERVICES } from "../../peers/kubernetes/manifests.ts";
import { run } from "../../network/lab/namespace.ts";
import { until } from "../../support/request-fixture.ts";
import { PATINA_IMAGE, PAUSE_IMAGE } from "./container-images.ts";
import { GUEST_LIMIT_MS } from "./guest.ts";
import { CLIENT_IP, createNode, ECHO_SERVER, NODE_IP, NODE_NAME } from "./kubernetes-node.ts";

interface ContainerStatus {
  readonly ready: boolean;
  readonly restartCount: number;
  readonly state: { readonly terminated?: { readonly exitCode: number } };
}

interface Pod {
  readonly metadata: { readonly name: string; readonly deletionTimestamp?: string };
  readonly status: { readonly containerStatuses?: readonly ContainerStatus[] };
}

const [IMAGES = ""] = process.argv.slice(2);
const HOST = "shop.example";
const LOAD_BALANCER_IP = "198.19.0.1";
const PODS = "/api/v1/namespaces/patina/pods";
const CURL = ["curl", "-sik", "--noproxy", "*", "--connect-timeout", "30", "--max-time", "120"];

await createNetwork();
const cluster = await Cluster.start("ams", 1, { hasKubelet: true });
const guest = await createNode(cluster, IMAGES);
try {
  await guest.boot();
  await install();
  await addShop();
  const first = await untilReady({ restartCount: 0 });
  await checkTraffic();
  await checkContainer(first);
  await crash(await upgrade(first));
  note("the scenario has finished");
} catch (error) {
  const logs = "journalctl -n 30 -o cat -u kubelet; tail -n 40 /var/log/pods/*/*/*.log";
  process.stderr.write(await guest.run(logs).catch(errorText));
  throw error;
} finally {
  await guest[Symbol.asyncDispose]();
}
process.exit(0);

/** Follows the guide, and then acts as a load balancer that routes its address to the node. */
async function install(): Promise<void> {
  note("the node imports the images and registers");
  await eventually("the node has registered", async () => {
    return (await cluster.api.call<{ items: object[] }>("/api/v1/nodes")).items.length > 0;
  });
  note("the chart is installed");
  await cluster.create("/api/v1/namespaces", {
    metadata: { name: "patina", labels: { "pod-security.kubernetes.io/enforce": "privileged" } },
  });
  await cluster.patch(`/api/v1/nodes/${NODE_NAME}`, {
    metadata: { labels: { "patina-edge": "true" } },
  });
  await cluster.helm(["install", "patina"], { image: PATINA_IMAGE });
  await cluster.patch("/api/v1/namespaces/patina/services/patina/status", {
    status: { loadBalancer: { ingress: [{ ip: LOAD_BALANCER_IP }] } },
  });
  await run(["ip", "route", "add", LOAD_BALANCER_IP, "via", NODE_IP]);
}

/** Adds an Ingress with a certificate, and a pod on the pod network that serves it. */
async function addShop(): Promise<void> {
  const certificates = await TestCertificates.create();
  const { certificatePem, keyPem } = await certificates.issue([HOST]);
  certificates.remove();
  await cluster.create("/api/v1/namespaces/default/secrets", {
    metadata: { name: "shop" },
    type: "kubernetes.io/tls",
    stringData: { "tls.crt": certificatePem, "tls.key": keyPem },
  });
  const volumeMounts = [{ name: "echo", mountPath: "/echo" }];
  await cluster.create("/api/v1/namespaces/default/pods", {
    metadata: { name: "shop", labels: { app: "shop" } },
    spec: {
      containers: [{ name: "echo", image: PAUSE_IMAGE, command: ["/echo"], volumeMounts }],
      volumes: [{ name: "echo", hostPath: { path: ECHO_SERVER } }],
    },
  });
  await cluster.create(SERVICES, service("shop", { app: "shop" }));
  const ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
  await cluster.create(ingresses, ingress("shop", { host: HOST, service: "shop" }));
  await cluster.patch(`${ingresses}/shop`, {
    spec: { tls: [{ hosts: [HOST], secretName: "shop" }] },
  });
}

async function checkTraffic(): Promise<void> {
  note("the Service forwards ports 80 and 443, and preserves the client's address");
  await untilServing();
  const response = await requestShop();
  assert.equal(/"X-Forwarded-For": \[\s*"(.*)"/.exec(response)?.[1], CLIENT_IP);
  assert.match(
    await run([...CURL, "-H", `host: ${HOST}`, `http://${LOAD_BALANCER_IP}/`]),
    /^HTTP\/1.1 308 [^]*^location: https:\/\/shop.example\/\r$/m,
  );
  assert.match(await run([...CURL, `http://${NODE_IP}:9090/metrics`]), /^HTTP\/1.1 200 /);
  assert.match(await guest.run("curl -si http://127.0.0.1:8081/v1/apps"), /^HTTP\/1.1 401 /);
}

async function checkContainer(pod: string): Promise<void> {
  note("the container is confined, has a memory budget, and runs commands");
  const status = await exec(pod, "cat /proc/1/status");
  for (const line of [/^Uid:\t10001\t/m, /^CapBnd:\t0+$/m, /^NoNewPrivs:\t1$/m, /^Seccomp:\t2$/m])
    assert.match(status, line);
  assert.match(await exec(pod, "touch /etc/patina/file"), /Read-only file system/);
  assert.match(await exec(pod, "patina status"), /ams-guest \(ams\)[^]*global cluster/);
  const log = await logOf(pod);
  assert.match(log, /memory budget of 1024 MiB/);
  assert.doesNotMatch(log, /"level":"error"/);
}

/** Returns the name of the new pod. */
async function upgrade(old: string): Promise<string> {
  note("an upgrade deletes the pod, which serves during its preStop pause and then exits cleanly");
  const path = `${PODS}/${old}`;
  const replica = replicaIn(await logOf(old));
  // The finalizer keeps the pod's last status readable.
  await cluster.patch(path, { metadata: { finalizers: ["patina.test/keep"] } });
  const resources = { limits: { memory: "512Mi" } };
  await cluster.helm(["upgrade", "patina"], { image: PATINA_IMAGE, resources });
  await until("the pod is terminating", async () => {
    return (await cluster.api.call<Pod>(path)).metadata.deletionTimestamp !== undefined;
  });
  // Without the pause, the edge would have closed its listeners by then.
  await guest.run("sleep 2");
  assert.match(await requestShop(), /^HTTP\/2 200/);
  const exitCode = async () =>
    (await cluster.api.call<Pod>(path)).status.containerStatuses?.[0]?.state.terminated?.exitCode;
  await eventually("the container has exited", async () => (await exitCode()) !== undefined);
  assert.equal(await exitCode(), 0);
  await cluster.patch(path, { metadata: { finalizers: null } });

  note("the new pod has the same replica, and sizes itself for its memory limit");
  const pod = await untilReady({ restartCount: 0 });
  await untilServing();
  const log = await logOf(pod);
  assert.equal(replicaIn(log), replica);
  assert.match(log, /memory \w+ of 512 MiB/);
  return pod;
}

async function crash(pod: string): Promise<void> {
  note("the kubelet restarts a killed container, whose process ID is in the stale lock file");
  await guest.run("pkill -KILL --uid 10001 --full supervisor/main.js");
  assert.equal(await untilReady({ restartCount: 1 }), pod);
  await untilServing();
}

/** Waits until the edge's container is ready after that many restarts, and returns the pod's name. */
async function untilReady({ restartCount }: { restartCount: number }): Promise<string> {
  let name = "";
  await eventually("the edge is ready", async () => {
    const { items } = await cluster.api.call<{ items: Pod[] }>(PODS);
    const pod = items.find(({ metadata }) => metadata.deletionTimestamp === undefined);
    const status = pod?.status.containerStatuses?.[0];
    if (pod === undefined || status === undefined) return false;
    if (status.restartCount > restartCount) throw new Error("the container has crashed");
    name = pod.metadata.name;
    return status.ready && status.restartCount === restartCount;
  });
  return name;
}

function untilServing(): Promise<void> {
  return eventually("the shop responds", async () =>
    (await requestShop()).startsWith("HTTP/2 200"),
  );
}

function requestShop(): Promise<string> {
  return run([...CURL, "--resolve", `${HOST}:443:${LOAD_BALANCER_IP}`, `https://${HOST}/`]);
}

/** Runs a command in the edge's container, as `kubectl exec` does, and returns its output or error. */
function exec(pod: string, command: string): Promise<string> {
  const url = `https://127.0.0.1:10250/run/patina/${pod}/patina?cmd=${encodeURIComponent(command)}`;
  return guest.run(`curl -sk -X POST '${url}'`);
}

function logOf(pod: string): Promise<string> {
  return guest.run(`cat /var/log/pods/patina_${pod}_*/patina/*.log`);
}

function replicaIn(log: string): string {
  const id = /"thread":"replica","replica":"([^"]+)"/.exec(log)?.[1];
  assert.ok(id !== undefined, "the log names no replica");
  return id;
}

/** Polls slowly, because the guest has only one CPU. */
function eventually(what: string, check: () => Promise<boolean>): Promise<void> {
  return until(what, () => sleep(1_000).then(check), GUEST_LIMIT_MS);
}

function note(title: string): void {
  process.stdout.write(`${(performance.now() / 1_000).toFixed(0)} s: ${title}\n`);
}
