/**
 * Runs a data plane under `count-syscalls`: `node counted-edge.ts OPTIONS`. It sends its ports to the parent.
 * Every message from the parent then starts or ends a count, and the response is the number of bytes that the
 * thread has allocated on V8's heap so far.
 */
import { getHeapStatistics } from "node:v8";
import { TestEdge } from "#proxy/testing/test-edge.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import type { CertificateFiles } from "#proxy/tls/certificate-files.ts";
import { hostnameRow, machineRows } from "#routing/rows-fixture.ts";

export interface CountedEdgeOptions {
  readonly machinePort: number;
  readonly accessLog: string;
  readonly certificate: CertificateFiles;
}

export interface CountedEdgePorts {
  readonly port: number;
  readonly tlsPort: number;
}

const options = JSON.parse(process.argv[2] ?? "") as CountedEdgeOptions;
const edge = await TestEdge.start(new TestStack(), {
  access_log: options.accessLog,
  tls: { addr: "127.0.0.1:0", certificates: [options.certificate] },
  // A loaded host must not close a connection or reject a request.
  requests_per_connection_max: 1_000_000,
  idle_timeout_ms: 3_600_000,
  upstream_idle_timeout_ms: 3_600_000,
  overload: { loop_delay_ms: 0 },
});
edge.apply([hostnameRow(), ...machineRows("m", { port: options.machinePort })]);
process.on("disconnect", () => process.exit());
process.on("message", () => {
  process.kill(process.pid, "SIGUSR2");
  process.send?.(getHeapStatistics().total_allocated_bytes);
});
const tlsPort = edge.portByListener.get("HTTPS") ?? 0;
process.send?.({ port: edge.port, tlsPort } satisfies CountedEdgePorts);
