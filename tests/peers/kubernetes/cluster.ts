/**
 * A Kubernetes cluster for tests and benchmarks: the real etcd, API server and controller manager
 * in a network namespace, which also routes to the pods. It runs only inside the network lab's
 * sandbox.
 *
 * All clusters and edges share one network, 198.18.0.0/16. Every cluster gives its pods
 * 10.244.0.0/24.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { parse } from "yaml";
import { ApiClient, ApiError, hasStatus } from "#proxy/control/sources/kubernetes/api-client.ts";
import { objectPath, watchedKinds } from "#proxy/control/sources/kubernetes/api-paths.ts";
import { GATEWAY_GROUP } from "#proxy/control/sources/kubernetes/core/resources.ts";
import { addBridge, Namespace, run } from "../../network/lab/namespace.ts";
import { assertInSandbox, SANDBOX_DIRECTORY } from "../../network/lab/sandbox.ts";
import { PEER_DIRECTORY, PEERS } from "../../support/peer-catalog.ts";
import { until } from "../../support/request-fixture.ts";
import { ROOT } from "../../support/source-tree.ts";

/** The directory with the conformance suite, its echo server and the Gateway API's definitions. */
export const GATEWAY_API = dirname(dirname(PEERS["gateway-api"].executables[0]!));
export const POD_NETWORK = "10.244.0";

export class Cluster {
  /** The name of the cluster, and of its Patina region. */
  readonly name: string;
  /** The first three numbers of the addresses of the API server (1) and the edges. */
  readonly network: string;
  readonly url: string;
  readonly directory: string;
  readonly caFile: string;
  /** An administrator's client. */
  readonly api: ApiClient;
  readonly namespace: Namespace;
  readonly #hasKubelet: boolean;
  #apiServer: ChildProcess | null = null;

  private constructor(name: string, index: number, hasKubelet: boolean) {
    this.#hasKubelet = hasKubelet;
    this.name = name;
    this.network = `198.18.${index}`;
    this.url = `https://${this.network}.1:6443`;
    this.directory = join(SANDBOX_DIRECTORY, name);
    this.caFile = this.#file("certs/apiserver.crt");
    this.api = new ApiClient({
      url: this.url,
      tokenFile: this.#file("token"),
      caFile: this.caFile,
    });
    this.namespace = new Namespace(name);
  }

  /**
   * `index` is at least 1, and differs between clusters. Without controllers, Deployments have no effect.
   * `hasKubelet` adds what a real node needs: the scheduler, DaemonSets and service account volumes.
   */
  static async start(
    name: string,
    index: number,
    { hasControllers = true, hasKubelet = false } = {},
  ): Promise<Cluster> {
    const cluster = new Cluster(name, index, hasKubelet);
    const { directory, namespace, network } = cluster;
    await attachHost(name, `${network}.1`);
    await namespace.ip([addBridge("pods"), `addr add ${POD_NETWORK}.1/24 dev pods`]);
    await namespace.run(["sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"]);
    mkdirSync(directory);
    cluster.#writeCredentials();
    cluster.#spawn("etcd", [`--data-dir=${directory}/etcd`]);
    await cluster.startApiServer();
    await cluster.#installGatewayApi();
    if (!hasControllers) return cluster;
    // The EndpointSlice controller ignores the pods of a node that does not exist.
    if (!hasKubelet) await cluster.create("/api/v1/nodes", { metadata: { name: "lab" } });
    const flags = [
      `--kubeconfig=${cluster.kubeconfig}`,
      "--leader-elect=false",
      "--secure-port=0",
      "--feature-gates=WatchListClient=false",
    ];
    const forNodes = hasKubelet ? ",daemonset,serviceaccount,root-ca-cert-publisher" : "";
    cluster.#spawn("kube-controller-manager", [
      ...flags,
      `--controllers=deployment,replicaset,endpointslice${forNodes}`,
      `--root-ca-file=${cluster.caFile}`,
      "--kube-api-qps=200",
    ]);
    if (hasKubelet) cluster.#spawn(kubernetesProgram("kube-scheduler"), flags);
    return cluster;
  }

  get kubeconfig(): string {
    return this.#file("kubeconfig");
  }

  async startApiServer(): Promise<void> {
    const key = this.#file("accounts.key");
    this.#apiServer = this.#spawn("kube-apiserver", [
      "--etcd-servers=http://127.0.0.1:2379",
      `--advertise-address=${this.network}.1`,
      `--cert-dir=${this.#file("certs")}`,
      `--token-auth-file=${this.#file("tokens.csv")}`,
      "--authorization-mode=RBAC",
      "--service-cluster-ip-range=10.96.0.0/16",
      "--service-account-issuer=https://cluster.test",
      `--service-account-key-file=${key}`,
      `--service-account-signing-key-file=${key}`,
      // No controller would remove a new node's taint, or create the accounts for a stand-in's pods.
      `--disable-admission-plugins=${this.#hasKubelet ? "TaintNodesByCondition" : "ServiceAccount"}`,
      // This feature needs a newer etcd.
      "--feature-gates=SizeBasedListCostEstimate=false",
    ]);
    await until(`the API server of ${this.name} is ready`, async () => {
      try {
        await this.api.call("/readyz");
      } catch (error) {
        // A ready server responds with "ok", which is not JSON.
        if (error instanceof SyntaxError) return true;
        if (!(error instanceof ApiError)) throw error;
      }
      return false;
    });
  }

  async killApiServer(): Promise<void> {
    this.#apiServer!.kill("SIGKILL");
    await once(this.#apiServer!, "exit");
  }

  create<Created>(collection: string, body: object): Promise<Created> {
    return this.api.call(collection, { method: "POST", body });
  }

  async patch(path: string, body: object): Promise<void> {
    await this.api.call(path, { method: "PATCH", body });
  }

  /** Runs Helm with the chart of a source tree and the given values. Returns its output. */
  async helm(command: readonly string[], values: object, tree = ROOT): Promise<string> {
    const file = this.#file("values.json");
    writeFileSync(
      file,
      JSON.stringify({ image: { repository: "patina" }, region: this.name, ...values }),
    );
    return await this.#helm([...command, join(tree, "deploy/helm/patina"), `--values=${file}`]);
  }

  async uninstall(): Promise<void> {
    await this.#helm(["uninstall", "patina"]);
  }

  #helm(args: readonly string[]): Promise<string> {
    const flags = [`--kubeconfig=${this.kubeconfig}`, "--namespace=patina"];
    return run(["env", `HOME=${this.directory}`, "helm", ...args, ...flags]);
  }

  #file(name: string): string {
    return join(this.directory, name);
  }

  #spawn(program: string, args: readonly string[]): ChildProcess {
    const log = openSync(this.#file(`${basename(program)}.log`), "a");
    const command = [`--net=/run/netns/${this.name}`, program, ...args];
    // Less frequent garbage collection saves about a third of the CPU time.
    return spawn("nsenter", command, {
      stdio: ["ignore", log, log],
      env: { ...process.env, GOGC: "400" },
    });
  }

  #writeCredentials(): void {
    const token = randomUUID();
    const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
    writeFileSync(this.#file("accounts.key"), privateKey.export({ type: "sec1", format: "pem" }));
    writeFileSync(this.#file("token"), token);
    writeFileSync(this.#file("tokens.csv"), `${token},admin,1,system:masters\n`);
    const config = {
      "current-context": "lab",
      contexts: [{ name: "lab", context: { cluster: "lab", user: "admin" } }],
      clusters: [
        { name: "lab", cluster: { server: this.url, "certificate-authority": this.caFile } },
      ],
      users: [{ name: "admin", user: { token } }],
    };
    writeFileSync(this.kubeconfig, JSON.stringify({ apiVersion: "v1", kind: "Config", ...config }));
  }

  /** Installs only the definitions that the source reads. */
  async #installGatewayApi(): Promise<void> {
    const paths = watchedKinds(true).map((kind) => objectPath(kind, ""));
    const install = async (path: string): Promise<void> => {
      const file = join(GATEWAY_API, "data", `${GATEWAY_GROUP}_${basename(path)}.yaml`);
      const definition = DEFINITIONS.getOrInsertComputed(
        file,
        () => parse(readFileSync(file, "utf8")) as object,
      );
      await this.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition);
      await until(`${path} is served`, () =>
        this.api.call(path).then(
          () => true,
          (error: unknown) => (hasStatus(error, 404, 429, 503) ? false : Promise.reject(error)),
        ),
      );
    };
    await Promise.all(paths.filter((path) => path.includes(GATEWAY_GROUP)).map(install));
  }
}

const DEFINITIONS = new Map<string, object>();

/** Returns the path of a program in the package `kubernetes-server`, which also has those of a node. */
export function kubernetesProgram(name: string): string {
  const { version } = PEERS["kubernetes-server"].source;
  return join(PEER_DIRECTORY, `kubernetes-server-${version}`, "bin", name);
}

/** Creates the network that connects the clusters, the edges and this process. */
export async function createNetwork(): Promise<void> {
  assertInSandbox();
  await run(["ip", "-batch", "-"], `${addBridge("wan")}\naddr add 198.18.0.1/16 dev wan`);
}

let linkCount = 0;

/** Creates a network namespace with an address on the shared network. */
export async function attachHost(name: string, ip: string): Promise<Namespace> {
  assertInSandbox();
  const link = `link add name wan${(linkCount += 1)} master wan up type veth peer name eth0 netns ${name}`;
  await run(["ip", "-batch", "-"], `netns add ${name}\n${link}`);
  const namespace = new Namespace(name);
  await namespace.ip([`addr add ${ip}/16 dev eth0`, "link set eth0 up", "link set lo up"]);
  return namespace;
}
