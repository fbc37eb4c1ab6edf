/** Reports the paths to other members that drop large gossip packets, in the log and in `patina status`. */
import { createSocket, type Socket } from "node:dgram";
import { setCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { repeat } from "#base/periodic-task.ts";
import type { ControlContext, ControlService } from "../../service.ts";
import { PathProber } from "./path-prober.ts";

export const PATH_MTU_SERVICE: ControlService = {
  name: "path-mtu",
  start: (context) => (context.config.gossip.standalone ? null : new PathWatch(context)),
};

class PathWatch {
  readonly #context: ControlContext;
  readonly #prober: PathProber;
  #socket: Socket | null = null;
  #reported: string | null = null;

  constructor(context: ControlContext) {
    const { config, replica, resources } = context;
    this.#context = context;
    this.#prober = new PathProber({
      largeBytes: config.gossip.max_mtu,
      members: () =>
        (replica.status() as { members: { address: string; state: string }[] }).members
          .filter(({ state }) => state === "alive")
          .map(({ address }) => address),
      send: (address, packet) => {
        const { host, port } = splitHostPort(address);
        if (this.#socket === null) this.#open();
        // A probe that cannot be sent is lost like any other.
        this.#socket?.send(packet, port, host, () => undefined);
      },
    });
    resources.defer(() => void this.#socket?.close());
    resources.use(repeat(TICK_MS, () => this.#tick()));
  }

  /** Leaves `#socket` null if the host lacks its address, which `bind` reports before it returns. */
  #open(): void {
    const { host } = splitHostPort(this.#context.config.gossip.addr);
    const socket = createSocket({
      type: host.includes(":") ? "udp6" : "udp4",
      lookup: (ip, _options, found) => found(null, ip, 0),
    });
    socket.on("message", (packet) => this.#prober.receive(packet));
    socket.on("error", (error) => {
      this.#context.log.debug?.("path-probe-failed", `cannot probe members: ${errorText(error)}`);
      if (this.#socket === socket) this.#socket = null;
      socket.close();
    });
    this.#socket = socket.unref();
    socket.bind(0, host);
  }

  #tick(): void {
    const { cluster, log } = this.#context;
    this.#prober.tick();
    const text = describe(this.#prober.blocked, cluster === "global" ? "global.gossip" : "gossip");
    if (text === this.#reported) return;
    if (text !== null) log.warn?.("path-drops-large-packets", text);
    this.#reported = text;
    setCondition(log, "path-drops-large-packets", text);
  }
}

function describe(blocked: PathProber["blocked"], section: string): string | null {
  if (blocked.length === 0) return null;
  const bytes = Math.min(...blocked.map((path) => path.bytes));
  const shown = blocked.slice(0, SHOWN_MAX).map(({ address }) => address);
  const more = blocked.length > SHOWN_MAX ? ` and ${blocked.length - SHOWN_MAX} more members` : "";
  const fix =
    bytes > 1_200
      ? `set ${section}.max_mtu = 1200 on both ends, or repair the path`
      : "repair the path, because QUIC needs packets of that size";
  return `packets of ${bytes} bytes do not reach ${shown.join(", ")}${more} although small ones do, so large changes and syncs stall; ${fix}`;
}

const TICK_MS = 1_000;
const SHOWN_MAX = 5;
