/** Tests whether an upstream accepts a TCP connection, by the same path as its requests. It sends no data. */
import { withinLimit } from "#base/time-limit.ts";
import { type ConnectAs, sourceIpOf } from "#model/rows/source-address.ts";
import type { Sockets } from "../sockets/types.ts";
import { dial, type DialOptions, type UpstreamSocket } from "./dial.ts";
import type { HostDial, HostDialer } from "./host-dialer.ts";
import type { Upstream } from "./types.ts";

interface ProbePath {
  readonly sockets: Sockets;
  readonly hosts: HostDialer | undefined;
  /** The value of `local_services.tcp_connect_as`. */
  readonly tcpConnectAs: ConnectAs | undefined;
}

/** Resolves with null if the upstream has accepted the connection, and otherwise with the failure's code. */
export async function probeConnect(target: Upstream, path: ProbePath): Promise<string | null> {
  const { promise, resolve } = Promise.withResolvers<string | null>();
  const sourceIp = sourceIpOf(target.source, path.tcpConnectAs);
  const upstream = sourceIp === undefined ? target : { ...target, sourceIp };
  const options: DialOptions = {
    sockets: path.sockets,
    upstream,
    tls: null,
    offersHttp2: false,
    oneWayMs: 0,
    onread: { buffer: () => DISCARDED, callback: () => true },
    splicer: null,
    onConnect: () => resolve(null),
    onSecure: ignore,
  };
  let socket: UpstreamSocket | undefined;
  const events: HostDial = {
    isTunnel: false,
    claimAlternative: () => false,
    onSocket(opened) {
      socket = opened;
      opened.on("error", (error) => resolve(error.code ?? "EUNKNOWN"));
    },
    onRelayed: () => resolve(null),
    onRetired: ignore,
    onWindowIdle: ignore,
    onDraining: ignore,
    onFailure: resolve,
  };
  if (upstream.via === undefined) events.onSocket(dial(options));
  else if (path.hosts === undefined) return "RELAY_FORBIDDEN";
  else path.hosts.dial(upstream, options, events);
  const code = await withinLimit(promise, TIMEOUT_MS, "ETIMEDOUT");
  if (socket !== undefined) socket.destroy();
  else if (code === "ETIMEDOUT") events.cancel?.();
  return code;
}

function ignore(): void {}

/** Receives the greeting of a server that sends data first. */
const DISCARDED = Buffer.allocUnsafeSlow(1_024);
/** Allows for a lost SYN packet. */
const TIMEOUT_MS = 2_500;
