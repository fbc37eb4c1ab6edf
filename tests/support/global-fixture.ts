/**
 * Builds the `[global]` config section for edges in a `Cluster`, using the cluster's certificates.
 */
import { freePorts } from "#cli/demo/ports.ts";

/** The ports of one edge's global listeners, and the config section that sets them. */
interface GlobalListeners {
  readonly apiPort: number;
  readonly gatewayPort: number;
  readonly gossipPort: number;
  readonly section: Readonly<Record<string, unknown>>;
}

/** Allocates the listeners of `count` edges, which all bootstrap from the first. */
export async function globalListeners(count: number): Promise<GlobalListeners[]> {
  const ports = await freePorts(count * 3);
  const at = (port = 0): string => `127.0.0.1:${port}`;
  const client = { cert_file: "client.pem", key_file: "client.key" };
  const tls = { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem", client };
  return Array.from({ length: count }, (_, index) => {
    const [gossipPort = 0, apiPort = 0, gatewayPort = 0] = ports.slice(index * 3);
    const section = {
      db: { path: "./global.db" },
      gossip: { addr: at(gossipPort), bootstrap: [at(ports[0])], preset: "lan", tls },
      api: { addr: at(apiPort) },
      gateway: { addr: at(gatewayPort) },
    };
    return { apiPort, gatewayPort, gossipPort, section };
  });
}
