/** A restricted host's connection without an agent, for tests and benchmarks. */
import { connect, type TLSSocket } from "node:tls";
import { splitHostPort } from "#base/net/host-port.ts";
import { FrameSocket } from "./frame-socket.ts";
import { type MemberMessage, UPLINK_PROTOCOL } from "./messages.ts";

interface SimulatedHostOptions {
  readonly member: string;
  readonly ca: string;
  readonly credentials: { readonly certificatePem: string; readonly keyPem: string };
  /** A loopback address to connect from. Members limit the handshakes of each address. */
  readonly localAddress?: string;
  /** Additional fields of the hello. */
  readonly hello?: object;
  readonly onMessage?: (message: MemberMessage) => void;
}

/** Sends the hello, and responds to pings. */
export class SimulatedHost implements Disposable {
  readonly socket: TLSSocket;
  /** Resolves with true when the member accepts the host, and with false if the connection ends first. */
  readonly accepted: Promise<boolean>;
  readonly #frames: FrameSocket<unknown>;

  constructor({ member, ca, credentials, localAddress, hello, onMessage }: SimulatedHostOptions) {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    this.accepted = promise;
    const cert = credentials.certificatePem;
    const key = credentials.keyPem;
    const route = { ...splitHostPort(member), localAddress };
    this.socket = connect({ ...route, ca, cert, key, ALPNProtocols: [UPLINK_PROTOCOL] });
    for (const event of ["error", "close"]) this.socket.on(event, () => resolve(false));
    this.#frames = new FrameSocket(this.socket, () => {
      for (let frame = this.#frames.read(); frame !== null; frame = this.#frames.read()) {
        const message = frame.value as MemberMessage;
        if (message.kind === "offer")
          this.send({ kind: "hello", nonce: message.nonce, instance: "1", ...hello });
        if (message.kind === "ping") this.send({ kind: "pong", nonce: message.nonce });
        if (message.kind === "welcome") resolve(true);
        if (message.kind === "rejected") this.socket.destroy();
        onMessage?.(message);
      }
    });
  }

  send(message: unknown): void {
    this.#frames.send(message);
  }

  [Symbol.dispose](): void {
    this.socket.destroy();
  }
}

/** Returns a valid `machine` for a message. */
export function sentMachine(app: string, address: string): Record<string, unknown> {
  const services = [{ name: "web", address, protocol: "http", soft_limit: 0, hard_limit: 0 }];
  return { app, state: "started", services, checks: [], cordoned: false, updated_at: 1 };
}
