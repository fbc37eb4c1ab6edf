/** The authoritative DNS server: connects the UDP and TCP sockets to a `Responder`. */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { bindDns, type DnsSockets } from "./dns-sockets.ts";
import { Responder, type ResponderOptions } from "./responder.ts";
import { TcpConnections } from "./tcp-connections.ts";

interface DnsServerOptions extends ResponderOptions {
  readonly log: Logger;
  /** Whether the process that this one replaces may still be listening on the same addresses. */
  readonly isUpgrade: boolean;
}

export class DnsServer {
  readonly #options: DnsServerOptions;
  readonly #responder: Responder;
  readonly #connections: TcpConnections;
  readonly #socketsByAddress = new Map<string, DnsSockets>();
  /** The last error that was logged for each address. */
  readonly #errorByAddress = new Map<string, string>();
  #retry: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(options: DnsServerOptions) {
    this.#options = options;
    this.#responder = new Responder(options);
    this.#connections = new TcpConnections(this.#responder, options.config);
  }

  /** The addresses that are bound. */
  get addresses(): string[] {
    return [...this.#socketsByAddress.values()].map(({ address }) => address);
  }

  /** The reasons why addresses are not bound. */
  get problems(): string[] {
    return [...this.#errorByAddress.values()];
  }

  /** Ends the SERVFAIL responses with which the server starts. */
  setReady(): void {
    this.#responder.zone.isReady = true;
  }

  /**
   * Tries to bind each address, and keeps retrying in the background those that fail. A failure does
   * not stop the process, whose other work does not depend on DNS.
   */
  async listen(): Promise<void> {
    const { config, metrics } = this.#options;
    const wanted = new Set([config.addr].flat());
    for (const address of wanted) {
      if (!this.#socketsByAddress.has(address)) await this.#bind(address);
    }
    if (this.#isClosed) return;
    if (this.#socketsByAddress.size === wanted.size) metrics.gauge("patina_dns_up").set(1);
    else this.#retry = setTimeout(() => void this.listen(), RETRY_MS);
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#retry);
    for (const sockets of this.#socketsByAddress.values()) sockets.close();
    this.#socketsByAddress.clear();
    this.#connections.closeAll();
    this.#options.metrics.gauge("patina_dns_up").set(0);
  }

  async #bind(address: string): Promise<void> {
    const { log, isUpgrade, config } = this.#options;
    let sockets: DnsSockets;
    try {
      sockets = await bindDns(address, isUpgrade);
    } catch (error) {
      const text = errorText(error);
      if (this.#errorByAddress.get(address) !== text) log.error("dns-listen-failed", text);
      raiseCondition(log, "dns-listen-failed", text, { address });
      this.#errorByAddress.set(address, text);
      return;
    }
    if (this.#isClosed) return sockets.close();
    this.#socketsByAddress.set(address, sockets);
    clearCondition(log, "dns-listen-failed", address);
    this.#errorByAddress.delete(address);
    this.#serve(sockets);
    const fields = { address: sockets.address, zone: config.zone };
    log.info?.("dns-listening", "the DNS server is listening on UDP and TCP", fields);
  }

  #serve({ udp, tcp }: DnsSockets): void {
    const responder = this.#responder;
    const { dropped, closed } = responder.counters;
    tcp.on("connection", (socket) => this.#connections.accept(socket));
    // A failed accept or receive affects one client, which retries.
    tcp.on("error", () => closed.error.add());
    udp.on("error", () => dropped.overload.add());
    udp.on("message", (message, { address, port }) => {
      // Port 0 cannot receive a response, and sending to it throws.
      if (port === 0) return dropped.malformed.add();
      if (udp.getSendQueueCount() > SEND_QUEUE_MAX) return dropped.overload.add();
      const response = responder.respond(message, responder.clientAt(address), "udp");
      if (response !== null) udp.send(response, port, address);
    });
  }
}

const RETRY_MS = 1_000;
const SEND_QUEUE_MAX = 1_024;
