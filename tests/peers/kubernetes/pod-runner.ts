/**
 * Stands in for the scheduler and the kubelet, which need a container runtime. Each pod is the conformance
 * suite's echo server in its own network namespace. Volumes are not mounted, so the servers that need TLS
 * and those for UDP become ready without a process.
 */
import { spawn } from "node:child_process";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { hasStatus } from "#proxy/control/sources/kubernetes/api-client.ts";
import { objectPath } from "#proxy/control/sources/kubernetes/api-paths.ts";
import {
  keyOf,
  type KubeObject,
  type Pod,
} from "#proxy/control/sources/kubernetes/core/resources.ts";
import { followKind } from "#proxy/control/sources/kubernetes/list-watch.ts";
import { Namespace, run } from "../../network/lab/namespace.ts";
import { until } from "../../support/request-fixture.ts";
import { type Cluster, GATEWAY_API, POD_NETWORK } from "./cluster.ts";

export interface Container {
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  readonly env?: readonly {
    readonly name: string;
    readonly value?: string;
    readonly valueFrom?: {
      readonly fieldRef?: { readonly fieldPath: string };
      readonly secretKeyRef?: { readonly name: string; readonly key: string };
    };
  }[];
}

interface CompletePod extends Pod {
  readonly spec: {
    readonly containers: readonly Container[];
    readonly volumes?: readonly object[];
  };
}

const POLL_MS = 50;

export class PodRunner {
  /** Time for which a deleted pod keeps serving, as with a `preStop` hook. It can change meanwhile. */
  stopDelayMs = 0;
  readonly #cluster: Cluster;
  readonly #started = new Map<string, Promise<Namespace>>();
  readonly #stopping = new Set<string>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    const put = (pod: KubeObject): void => void this.#update(pod);
    const ignore = (): void => undefined;
    const sink = {
      replace: (pods: readonly KubeObject[]) => pods.forEach(put),
      put,
      delete: ignore,
      setProblem: ignore,
    };
    void followKind({
      client: cluster.api,
      kind: "Pod",
      sink,
      signal: new AbortController().signal,
    });
  }

  /** A rejection is unhandled, and thus ends the scenario. */
  async #update({ metadata }: KubeObject): Promise<void> {
    const path = objectPath("Pod", keyOf(metadata));
    const started = this.#started.getOrInsertComputed(path, () =>
      this.#start(path, this.#started.size + 2),
    );
    const namespace = await started;
    if (metadata.deletionTimestamp === undefined || this.#stopping.has(path)) return;
    this.#stopping.add(path);
    const deletedMs = performance.now();
    while (performance.now() < deletedMs + this.stopDelayMs) await sleep(POLL_MS);
    await namespace.signal("SIGKILL");
    await this.#cluster.api
      .call(`${path}?gracePeriodSeconds=0`, { method: "DELETE" })
      .catch((error: unknown) => {
        if (!hasStatus(error, 404)) throw error;
      });
  }

  async #start(path: string, number: number): Promise<Namespace> {
    const cluster = this.#cluster;
    const { metadata, spec } = await cluster.api.call<CompletePod>(path);
    await cluster.create(`${path}/binding`, {
      metadata: { name: metadata.name },
      target: { name: "lab" },
    });
    const namespace = new Namespace(`${cluster.name}-pod${number}`);
    const ip = `${POD_NETWORK}.${number}`;
    await run(["ip", "netns", "add", namespace.name]);
    await cluster.namespace.ip([
      `link add name pod${number} master pods up type veth peer name eth0 netns ${namespace.name}`,
    ]);
    await namespace.ip([
      `addr add ${ip}/24 dev eth0`,
      "link set eth0 up",
      `route add default via ${POD_NETWORK}.1`,
    ]);
    const fields = {
      "metadata.name": metadata.name,
      "metadata.namespace": metadata.namespace ?? "",
    };
    const variables = environmentOf(spec.containers[0]!, fields);
    const needsVolumes = spec.volumes !== undefined && !("GRPC_ECHO_SERVER" in variables);
    if (!needsVolumes && !("UDP_ECHO_SERVER" in variables)) {
      const withoutTls = { TLS_SERVER_CERT: undefined, TLS_SERVER_PRIV_KEY: undefined };
      const env = { ...variables, ...withoutTls, PATH: process.env["PATH"] };
      const command = [`--net=/run/netns/${namespace.name}`, join(GATEWAY_API, "bin/echo-basic")];
      spawn("nsenter", command, { env, stdio: "ignore" });
      await until(`${path} listens`, async () =>
        (await namespace.run(["ss", "-Hltn"])).includes(":3000"),
      );
    }
    const conditions = [
      { type: "Ready", status: "True", lastTransitionTime: new Date().toISOString() },
    ];
    await cluster.patch(`${path}/status`, {
      status: { phase: "Running", podIP: ip, podIPs: [{ ip }], conditions },
    });
    return namespace;
  }
}

/**
 * Returns a container's variables. `fields` has the values by field path, or by name for those from
 * a Secret.
 */
export function environmentOf(
  { env = [] }: Container,
  fields: Readonly<Record<string, string>>,
): Record<string, string> {
  return Object.fromEntries(
    env.map(({ name, value, valueFrom }) => [
      name,
      value ?? fields[valueFrom?.fieldRef?.fieldPath ?? name] ?? "",
    ]),
  );
}
