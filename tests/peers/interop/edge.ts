/**
 * A real edge for the interop tests: `patina run` with its supervisor, a plain listener and a TLS
 * listener.
 *
 * Clients use 127.0.0.1 as the hostname, because all of them can send it as `:authority`. Each test
 * points that hostname at a new app, so that no pooled connection or ejection carries over from an
 * earlier test.
 */
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, expect } from "vitest";
import { cpuTimeMs } from "#bench/support/process-figures.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";

/** An upstream server on 127.0.0.1. */
export interface Upstream {
  readonly port: number;
  readonly protocol: "http" | "h2c" | "h2";
  /** Settings for the upstream's app. */
  readonly settings?: Readonly<Record<string, unknown>>;
}

/** Starts an edge for the current test file. A test fails if the edge is restarted during it. */
export function useEdge(proxyConfig: Readonly<Record<string, unknown>> = {}): InteropEdge {
  const edge = new InteropEdge();
  beforeAll(() => edge.start(proxyConfig));
  afterAll(() => edge.stop());
  beforeEach(() => {
    const pid = edge.host.edgePid();
    return () =>
      expect(edge.host.childPid(), `the edge was restarted:\n${edge.host.tail()}`).toBe(pid);
  });
  return edge;
}

class InteropEdge {
  tlsPort = 0;
  #cluster: Cluster | null = null;
  #appCount = 0;

  get host(): TestHost {
    if (this.#cluster === null) throw new Error("the edge has not been started");
    return this.#cluster.host("edge");
  }

  get port(): number {
    return this.host.httpPort;
  }

  /** A certificate for 127.0.0.1 and its CA. The edge presents it to clients and trusts it from upstreams. */
  get tls(): { readonly caFile: string; readonly certFile: string; readonly keyFile: string } {
    const path = (name: string): string => join(this.host.folder, name);
    return { caFile: path("ca.pem"), certFile: path("server.pem"), keyFile: path("server.key") };
  }

  /** Returns the URL of a path on the plain or the TLS listener. */
  url(path: string, { isTls = true } = {}): string {
    return isTls
      ? `https://127.0.0.1:${this.tlsPort}${path}`
      : `http://127.0.0.1:${this.port}${path}`;
  }

  /** Returns the CPU time that the edge process has used so far. */
  cpuMs(): number {
    return cpuTimeMs(this.host.edgePid());
  }

  async start(proxyConfig: Readonly<Record<string, unknown>>): Promise<void> {
    [this.tlsPort = 0] = await freePorts(1);
    const certificates = [{ cert_file: "server.pem", key_file: "server.key" }];
    const proxy = {
      tls: { addr: `127.0.0.1:${this.tlsPort}`, certificates },
      upstream_tls: { ca_file: "ca.pem" },
      // High CPU load on the test host must not cause load shedding or connect timeouts.
      overload: { loop_delay_ms: 0 },
      connect_timeout_ms: 30_000,
      connect_total_timeout_ms: 30_000,
      ...proxyConfig,
    };
    this.#cluster = await Cluster.create([{ name: "edge", kind: "edge", config: { proxy } }]);
    await this.#cluster.start("edge");
  }

  async stop(): Promise<void> {
    await this.#cluster?.close();
  }

  /** Routes all further requests to this upstream. */
  async routeTo({ port, protocol, settings = {} }: Upstream): Promise<void> {
    const app = `app-${++this.#appCount}`;
    const services = [{ name: "web", address: `127.0.0.1:${port}`, protocol }];
    await this.host.put(`/v1/apps/${app}`, { name: app, settings });
    await this.host.put(`/v1/machines/${app}`, { app, region: "test", state: "started", services });
    const { headers, ...published } = await this.host.api("PUT", "/v1/hostnames/127.0.0.1", {
      app,
    });
    expect(published).toMatchObject({ status: 200 });
    const version = String(headers["patina-version"]);
    expect(await this.host.api("GET", `/v1/wait?version=${version}`)).toMatchObject({
      status: 200,
    });
  }
}
