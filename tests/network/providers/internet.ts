/**
 * Hosts at separate cloud providers. The sandbox's own namespace is the Internet, and the test is a visitor.
 *
 * ```
 *             192.0.2.N, MTU 1280                      10.0.0.5, MTU 1500
 *   Internet ───────────────────── NAT and firewall ─────────────────────── host N ── docker0
 * ```
 *
 * All hosts have the same private address and the same container network.
 */
import { createInterface } from "node:readline";
import { addBridge, Namespace, run } from "../lab/namespace.ts";
import { assertInSandbox } from "../lab/sandbox.ts";

export const VISITOR_IP = "192.0.2.254";
export const PRIVATE_IP = "10.0.0.5";
export const BRIDGE_IP = "172.17.0.2";

export interface FirewallRule {
  readonly protocol: string;
  /** The ports and the source addresses are comma-separated lists. */
  readonly ports: string;
  readonly sources: string;
}

export interface Packet {
  readonly source: string;
  readonly destination: string;
  readonly bytes: Buffer;
}

export class Internet implements AsyncDisposable {
  /** Every IPv4 packet that has left a provider. */
  readonly packets: Packet[] = [];
  readonly #namespaces: Namespace[] = [];

  static async create(): Promise<Internet> {
    assertInSandbox();
    await ip([addBridge("internet"), `address add ${VISITOR_IP}/24 dev internet`]);
    return new Internet();
  }

  /** Creates a host behind one-to-one NAT, whose firewall drops all new connections but `allowed`. */
  async addHost(publicIp: string, allowed: readonly FirewallRule[]): Promise<Namespace> {
    const name = `provider${publicIp.split(".").at(-1)}`;
    const gateway = new Namespace(name);
    const host = new Namespace(`${name}-host`);
    await ip([
      `netns add ${name}`,
      `netns add ${host.name}`,
      `link add name ${name} mtu ${MTU} master internet up type veth peer name wan netns ${name}`,
    ]);
    this.#namespaces.push(host, gateway);
    await gateway.ip([
      `link set dev wan mtu ${MTU} up`,
      `address add ${publicIp}/24 dev wan`,
      `link add name lan up type veth peer name eth0 netns ${host.name}`,
      "address add 10.0.0.1/24 dev lan",
    ]);
    await host.ip([
      "link set dev lo up",
      // With segmentation offload, packets would pass the gateway in batches that exceed the MTU.
      "link set dev eth0 gso_max_segs 1 up",
      `address add ${PRIVATE_IP}/24 dev eth0`,
      "route add default via 10.0.0.1",
      "link add name docker0 up type veth peer name container",
      "link set dev container up",
      `address add ${BRIDGE_IP}/16 dev docker0`,
    ]);
    await gateway.run(["tee", "/proc/sys/net/ipv4/ip_forward"], "1");
    await gateway.run(["nft", rulesetOf(publicIp, allowed)]);
    await this.#capture(gateway, publicIp);
    return host;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const namespace of this.#namespaces) await namespace.remove();
    await ip(["link delete dev internet"]);
  }

  #capture(gateway: Namespace, publicIp: string): Promise<void> {
    const child = gateway.start(["python3", "-uc", CAPTURE_SCRIPT]);
    child.stderr.pipe(process.stderr);
    return new Promise((resolve, reject) => {
      child.once("close", () => reject(new Error("the capture, which needs python3, has exited")));
      createInterface({ input: child.stdout }).on("line", (line) => {
        const bytes = Buffer.from(line, "hex");
        const ipAt = (offset: number): string => bytes.subarray(offset, offset + 4).join(".");
        if (line === "ready") resolve();
        else if (ipAt(12) === publicIp)
          this.packets.push({ source: publicIp, destination: ipAt(16), bytes });
      });
    });
  }
}

async function ip(commands: readonly string[]): Promise<void> {
  await run(["ip", "-batch", "-"], commands.join("\n"));
}

function rulesetOf(publicIp: string, allowed: readonly FirewallRule[]): string {
  const accepted = allowed.map(
    ({ protocol, ports, sources }) =>
      `add rule ip cloud firewall ip saddr { ${sources} } ${protocol} dport { ${ports} } accept`,
  );
  return `
    add table ip cloud
    add chain ip cloud inbound { type nat hook prerouting priority -100; }
    add chain ip cloud outbound { type nat hook postrouting priority 100; }
    add chain ip cloud firewall { type filter hook forward priority 0; policy drop; }
    add rule ip cloud inbound iifname "wan" dnat to ${PRIVATE_IP}
    add rule ip cloud outbound oifname "wan" snat to ${publicIp}
    add rule ip cloud firewall ct state established,related accept
    add rule ip cloud firewall iifname "lan" accept
    ${accepted.join("\n")}`;
}

export const MTU = 1280;
/** Node has no packet sockets. The buffer holds all of a test's traffic, so the kernel drops none of it. */
const CAPTURE_SCRIPT = `
import socket
ETH_P_ALL, SO_RCVBUFFORCE = 3, 33
wire = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
wire.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 2 ** 26)
wire.bind(("wan", ETH_P_ALL))
print("ready")
while True:
    print(wire.recv(2 ** 16).hex())
`;
