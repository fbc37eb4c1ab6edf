/** Finds the bridges that lead only to this computer's containers and virtual machines. */
import { existsSync, readdirSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { errorCode } from "#base/errors.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import type { OwnBridge } from "#routing/types.ts";
import { isBridge, type Link, readHostNetwork, readRoutedNetworks } from "./host-network.ts";

interface Port {
  readonly name: string;
  /** Whether the port is a network card. */
  readonly isDevice: boolean;
}

/** Caches the bridges, because the kernel's routing table can have a million entries. */
export class ContainerBridges {
  #bridges: readonly OwnBridge[] = [];
  #interfaces = "";
  #readAtMs = -Infinity;

  /** Returns the same array until the bridges change. */
  read(): readonly OwnBridge[] {
    const interfaces = JSON.stringify(networkInterfaces());
    const nowMs = performance.now();
    if (interfaces === this.#interfaces && nowMs - this.#readAtMs < ROUTES_MS) return this.#bridges;
    this.#interfaces = interfaces;
    this.#readAtMs = nowMs;
    const bridges = findBridges(readHostNetwork().links, readRoutedNetworks, readPorts);
    if (JSON.stringify(bridges) !== JSON.stringify(this.#bridges)) this.#bridges = bridges;
    return this.#bridges;
  }
}

/** A bridge counts by its default name unless it includes a network card, or if all its ports are guests. */
export function findBridges(
  links: readonly Link[],
  readRouted: () => readonly string[],
  portsOf: (name: string) => readonly Port[],
): OwnBridge[] {
  const unique = [...new Map(links.map((link) => [`${link.name} ${link.network}`, link])).values()];
  const bridges = unique.filter((link) => {
    const ports = portsOf(link.name);
    if (isBridge(link, [])) return !ports.some(({ isDevice }) => isDevice);
    return ports.length > 0 && ports.every(({ name }) => GUEST_PORT.test(name));
  });
  if (bridges.length === 0) return [];
  const others = [...unique.map(({ network }) => network), ...readRouted()];
  return bridges.map(({ name, network }) => {
    const whole = new NetworkSet([network]);
    const ofBridge = new Set(unique.flatMap((one) => (one.name === name ? one.network : [])));
    return {
      name,
      network,
      except: others.filter((one) => !ofBridge.has(one) && whole.covers(one) && one !== network),
    };
  });
}

/** Returns none for an interface that is not a bridge, or that a sandbox hides. */
function readPorts(name: string): Port[] {
  try {
    return readdirSync(`/sys/class/net/${name}/brif`).map((port) => ({
      name: port,
      isDevice: !GUEST_PORT.test(port) && existsSync(`/sys/class/net/${port}/device`),
    }));
  } catch (error) {
    if (["ENOENT", "ENOTDIR", "EACCES"].includes(errorCode(error))) return [];
    throw error;
  }
}

/** The names that Docker, Podman, LXD and libvirt give to ports. An overlay's uplink has another name. */
const GUEST_PORT = /^(?:veth[\da-f]+|vnet\d+)$/;
/** A new route changes no interface. Neither does a bridge on which no container runs yet. */
const ROUTES_MS = 60_000;
