/** Sends DNS queries in tests and benchmarks, and runs a DNS server on the caller's thread. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { decode, encode, type DecodedPacket, type Packet, type RecordType } from "dns-packet";
import type { z } from "zod";
import { splitHostPort } from "#base/net/host-port.ts";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { DirectoryReader } from "#routing/directory/directory-reader.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import type { RoutingTableOptions } from "#routing/routing-table-options.ts";
import { rowOf, rowsEvent } from "#routing/rows-fixture.ts";
import { allocateSharedTable, planOfReader } from "#routing/table/shared-table.ts";
import type { RowChange } from "#routing/types.ts";
import { dnsSection } from "../config/dns-section.ts";
import { DnsServer } from "../dns/dns-server.ts";
import { DNS_METRICS } from "../dns/metrics.ts";
import { Responder, type ResponderOptions } from "../dns/responder.ts";

type DnsResponse = DecodedPacket & { readonly rcode: string };

/** An address that `TestDns` trusts by default. */
export const TRUSTED = "192.0.2.1";

export function queryOf(name: string, type = "A", packet: Packet = {}): Buffer {
  return encode({ id: 7, questions: [{ name, type: type as RecordType }], ...packet });
}

/** Returns the part of a query that enables EDNS. */
export function withEdns(udpPayloadSize = 1_232, ednsVersion = 0): Packet {
  const rest = { extendedRcode: 0, flags: 0, flag_do: false, options: [] };
  return { additionals: [{ name: ".", type: "OPT", udpPayloadSize, ednsVersion, ...rest }] };
}

export function responseOf(bytes: Buffer): DnsResponse {
  return decode(bytes) as DnsResponse;
}

/** Returns the data of a response's answers, or `NODATA` or the error code if there are none. */
export function outcomeOf({ rcode, answers = [] }: DnsResponse): unknown[] | string {
  if (answers.length === 0) return rcode === "NOERROR" ? "NODATA" : rcode;
  return answers.map((record) => ("data" in record ? record.data : null));
}

/** Sends a query over UDP from a new socket. Rejects if no response arrives within `timeoutMs`. */
export async function askUdp(
  server: string,
  query: Buffer,
  { from, timeoutMs = 30_000 }: { readonly from?: string; readonly timeoutMs?: number } = {},
): Promise<DnsResponse> {
  const { host, port } = splitHostPort(server);
  await using socket = createSocket("udp4");
  await once(socket.bind(0, from ?? host), "listening");
  socket.send(query, port, host);
  const [bytes] = await once(socket, "message", { signal: AbortSignal.timeout(timeoutMs) });
  return responseOf(bytes as Buffer);
}

/** Returns the rows of a machine with the service `web`. */
export function machineAt(
  id: string,
  address: string,
  { app = "shop", region = "ams", state = "started", node = "", protocol = "http" } = {},
): RowChange[] {
  return [
    rowOf("machines", [id], { id, app_id: app, node_id: node, region, state }),
    rowOf("services", [id, "web"], { machine_id: id, name: "web", address, protocol }),
  ];
}

/** A routing table in the region `ams`, and a responder that reads it with a clock that tests set. */
export class TestDns implements Disposable {
  readonly shared = allocateSharedTable({
    bytesMax: 2 ** 22,
    servicesMax: 8_192,
    hostsMax: 64,
    readers: 2,
    salt: [1, 2],
  });
  readonly table: RoutingTable;
  readonly responder: Responder;
  readonly logged: Record<string, unknown>[] = [];
  nowMs = 1_000;
  /** The result of every random draw. With 0, equally near machines are ordered by ID. */
  draw = 0;
  readonly #metrics = MetricSlots.allocate(DNS_METRICS, 1);
  readonly #options: ResponderOptions;
  readonly #servers: DnsServer[] = [];

  constructor(config: z.input<typeof dnsSection> = {}, table: Partial<RoutingTableOptions> = {}) {
    const { shared } = this;
    const standpoint = { region: "ams" };
    this.table = new RoutingTable({ standpoint, shared, hasDirectory: true, ...table });
    const networks = { allowed_networks: ["10.0.0.0/8", "fdaa::/16"], trusted_networks: [TRUSTED] };
    this.#options = {
      config: dnsSection.parse({ addr: "127.0.0.1:0", ...networks, ...config }),
      directory: new DirectoryReader(planOfReader(shared, 1), { ...standpoint, node: "here" }),
      metrics: this.#metrics.writer(0),
      nowMs: () => this.nowMs,
      random: () => this.draw,
    };
    this.responder = new Responder(this.#options);
    this.responder.zone.isReady = true;
  }

  apply(...rows: readonly (RowChange | readonly RowChange[])[]): void {
    this.table.apply(rowsEvent(rows.flat()));
  }

  /** Passes a message to the responder without a socket. */
  send(message: Buffer, from = TRUSTED, transport: "udp" | "tcp" = "udp"): Buffer | null {
    return this.responder.respond(message, this.responder.clientAt(from), transport);
  }

  ask(query: Buffer, from = TRUSTED, transport: "udp" | "tcp" = "udp"): DnsResponse {
    return responseOf(this.send(query, from, transport) as Buffer);
  }

  /** Looks up a name in the zone `internal`. See `outcomeOf`. */
  resolve(name: string, type = "A", from = TRUSTED): unknown[] | string {
    return outcomeOf(this.ask(queryOf(`${name}.internal`, type), from));
  }

  /** Starts a server with real sockets, which closes with this object. */
  async listen({ addr = "127.0.0.1:0", isUpgrade = false } = {}): Promise<DnsServer> {
    const write = (line: string): void => void this.logged.push(JSON.parse(line));
    const log = createLogger({ level: "warn", nowMs: () => Date.now(), write });
    const config = { ...this.#options.config, addr };
    const server = new DnsServer({ ...this.#options, config, log, isUpgrade });
    this.#servers.push(server);
    server.setReady();
    await server.listen();
    return server;
  }

  /** Returns the value of `patina_dns_NAME`, for the series with this label value if one is given. */
  metric(name: string, label?: string): number | undefined {
    const all = this.#metrics.snapshot();
    const found = all.find(({ declaration }) => declaration.name === `patina_dns_${name}`);
    return found?.series.find(({ labels }) => Object.values(labels)[0] === label)?.value;
  }

  [Symbol.dispose](): void {
    for (const server of this.#servers) server.close();
  }
}
