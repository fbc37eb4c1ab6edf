/** A private network behind a router that shares one public address, and admits nothing inbound. */
import { addBridge, Namespace, run } from "../lab/namespace.ts";
import { MTU } from "./internet.ts";

export class HomeNetwork implements AsyncDisposable {
  readonly #router = new Namespace("router");
  readonly #hosts: Namespace[] = [];

  /** Attaches the router to the bridge of `Internet`, which must exist. */
  static async create(publicIp: string): Promise<HomeNetwork> {
    const home = new HomeNetwork();
    const link = "link add name home master internet up type veth peer name wan netns router";
    await run(["ip", "-batch", "-"], `netns add router\n${link}`);
    await home.#router.ip([
      `link set dev wan mtu ${MTU} up`,
      addBridge("lan"),
      `address add ${ROUTER_IP}/24 dev lan`,
    ]);
    await home.setPublicIp(publicIp);
    await home.#router.run(["nft", RULESET]);
    for (const [key, value] of Object.entries(SETTINGS))
      await home.#router.run(["tee", `/proc/sys/net/${key}`], value);
    return home;
  }

  /** A host without a route reaches only the private network. */
  async addHost(ip: string, { hasRoute = true } = {}): Promise<Namespace> {
    const host = new Namespace(`home${ip.split(".").at(-1)}`);
    await run(["ip", "netns", "add", host.name]);
    this.#hosts.push(host);
    await this.#router.ip([
      `link add name ${host.name} master lan up type veth peer name eth0 netns ${host.name}`,
    ]);
    await host.ip([
      "link set dev lo up",
      "link set dev eth0 up",
      `address add ${ip}/24 dev eth0`,
      ...(hasRoute ? [`route add default via ${ROUTER_IP}`] : []),
    ]);
    return host;
  }

  /** The router forgets its connections, and drops their packets without notifying either end. */
  async setPublicIp(ip: string): Promise<void> {
    await this.#router.ip(["address flush dev wan", `address add ${ip}/24 dev wan`]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const namespace of [...this.#hosts, this.#router]) await namespace.remove();
  }
}

const ROUTER_IP = "192.168.1.1";
const SETTINGS = {
  "ipv4/ip_forward": "1",
  "netfilter/nf_conntrack_tcp_timeout_established": "30",
  // Only a SYN creates a mapping.
  "netfilter/nf_conntrack_tcp_loose": "0",
};
const RULESET = `
  add table ip home
  add chain ip home outbound { type nat hook postrouting priority 100; }
  add chain ip home inbound { type filter hook input priority 0; policy drop; }
  add chain ip home firewall { type filter hook forward priority 0; policy drop; }
  add rule ip home outbound oifname "wan" masquerade
  add rule ip home firewall ct state established,related accept
  add rule ip home firewall iifname "lan" ip protocol tcp ct state new accept`;
