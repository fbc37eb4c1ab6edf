/** Runs gRPC's official interop cases between grpc-go's client and server, with and without TLS. */
import { describe, test } from "vitest";
import { outputOf } from "../http2/real-clients.ts";
import { useEdge } from "./edge.ts";
import { need, startServer } from "./peers.ts";

/** Every case that needs neither cloud credentials nor several backends. */
const CASES = [
  "empty_unary",
  "large_unary",
  "client_streaming",
  "server_streaming",
  "ping_pong",
  "empty_stream",
  "timeout_on_sleeping_server",
  "cancel_after_begin",
  "cancel_after_first_response",
  "status_code_and_message",
  "special_status_message",
  "custom_metadata",
  "unimplemented_method",
  "unimplemented_service",
  "rpc_soak",
  "channel_soak",
  "orca_per_rpc",
  "orca_oob",
];
/** The soak cases check latency by default, and that check would fail on a busy test host. */
const SOAK_FLAGS = [
  "--soak_per_iteration_max_acceptable_latency_ms=60000",
  "--soak_overall_timeout_seconds=120",
];
/** The ORCA cases read their load reports through this load balancer. */
const ORCA_FLAG =
  '--service_config_json={"loadBalancingConfig":[{"test_backend_metrics_load_balancer":{}}]}';

const edge = useEdge();

describe.for([
  { client: "h2c", upstream: "h2c" },
  { client: "h2c", upstream: "h2" },
  { client: "h2", upstream: "h2c" },
  { client: "h2", upstream: "h2" },
] as const)("client $client, upstream $upstream", ({ client, upstream }) => {
  test.for(CASES)("%s passes", async (name, context) => {
    const [clientPath, serverPath] = [
      need("grpc-go client", context),
      need("grpc-go server", context),
    ];
    const { caFile, certFile, keyFile } = edge.tls;
    const serverTls = [
      `--use_tls=${upstream === "h2"}`,
      `--tls_cert_file=${certFile}`,
      `--tls_key_file=${keyFile}`,
    ];
    const port = await startServer((free) => [serverPath, `--port=${free}`, ...serverTls]);
    await edge.routeTo({ port, protocol: upstream });

    const target = [
      "--server_host=127.0.0.1",
      `--server_port=${client === "h2" ? edge.tlsPort : edge.port}`,
    ];
    const clientTls = [`--use_tls=${client === "h2"}`, "--use_test_ca", `--ca_file=${caFile}`];
    const command = [clientPath, ...target, ...clientTls, ...SOAK_FLAGS, `--test_case=${name}`];
    if (name.startsWith("orca")) command.push(ORCA_FLAG);
    // The client checks the results itself. If it exits with an error, `outputOf` rejects with its log.
    await outputOf(command);
  });
});
