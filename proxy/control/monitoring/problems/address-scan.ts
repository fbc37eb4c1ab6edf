/**
 * Finds the direct addresses that are unsafe in a cluster of several computers. No index covers addresses, so
 * this reads all services. It does so only when the problems are requested, and for at most 1% of the time.
 */
import { firstItems } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { joinHostPort, leadsToLoopback } from "#base/net/host-port.ts";
import { isPrivate } from "#base/net/private-networks.ts";
import { httpProtocolOf } from "#model/rows/http-protocols.ts";
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { SqlValue } from "#replica/types.ts";
import { OwnBridges } from "#routing/table/own-bridges.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import type { OwnBridge } from "#routing/types.ts";
import { ContainerBridges } from "../../../relay/host/container-bridges.ts";
import type { Problem } from "../../problem.ts";

interface AddressScanOptions {
  readonly store: Pick<StoreClient, "select">;
  /** Returns the IP addresses of this computer, starting with the edge's gossip address. */
  readonly ownIps: () => readonly string[];
}

interface Bridges {
  read(): readonly OwnBridge[];
}

type Service = Readonly<
  Record<"machine" | "app" | "host" | "hostIp" | "ip" | "address", string>
> & {
  readonly isTls: boolean;
};

export class AddressScan {
  readonly #options: AddressScanOptions;
  readonly #bridges: Bridges;
  #problems: Promise<Problem[]> = Promise.resolve([]);
  #dueAtMs = 0;

  constructor(options: AddressScanOptions, bridges: Bridges = new ContainerBridges()) {
    this.#bridges = bridges;
    this.#options = options;
  }

  /** Never rejects. A failure is reported as a problem. */
  list(): Promise<Problem[]> {
    const startMs = performance.now();
    if (startMs < this.#dueAtMs) return this.#problems;
    this.#dueAtMs = Infinity;
    return (this.#problems = this.#scan()
      .catch((error) => [
        warningOf(`The machines' addresses cannot be checked: ${errorText(error)}`),
      ])
      .finally(() => (this.#dueAtMs = startMs + 100 * (performance.now() - startMs))));
  }

  async #scan(): Promise<Problem[]> {
    const own = new Set(this.#options.ownIps());
    const [ownIp = ""] = own;
    const bridges = new OwnBridges(this.#bridges.read());
    const firstByAddress = new Map<string, Service>();
    const found: Record<keyof typeof MESSAGES, string[]> = {
      loopback: [],
      bridge: [],
      shared: [],
      plaintext: [],
    };
    for await (const service of this.#readServices()) {
      const { machine, app, host, hostIp, ip, address, isTls } = service;
      const isRemote = hostIp !== "" && !leadsToLoopback(hostIp) && !own.has(hostIp);
      if (leadsToLoopback(ip)) {
        if (isRemote) found.loopback.push(`${machine} (${address} on ${host})`);
        continue;
      }
      const bridge = isRemote ? bridges.interceptorOf(ip, [hostIp, ownIp]) : null;
      if (bridge !== null) {
        found.bridge.push(`${machine} (${address} on ${host}, ${bridge} here)`);
        continue;
      }
      const isPublic = !isPrivate(ip);
      if (isPublic && !isTls && !own.has(ip)) found.plaintext.push(`${machine} (${address})`);
      // Apps often share an external origin, such as an object store.
      if (isPublic && isTls) continue;
      const first = firstByAddress.getOrInsert(address, service);
      if (first.app !== app && first.host !== host)
        found.shared.push(
          `${address} (${first.machine} of ${first.host}, and ${machine} of ${host})`,
        );
    }
    return (["shared", "loopback", "bridge", "plaintext"] as const).flatMap((kind) =>
      found[kind].length === 0 ? [] : warningOf(MESSAGES[kind](firstItems(found[kind]))),
    );
  }

  /** Yields the direct services of started machines, except pods. */
  async *#readServices(): AsyncGenerator<Service> {
    for (let after: SqlValue | undefined = 0n; after !== undefined;) {
      const rows: SqlValue[][] = await this.#options.store.select(PAGE, [after]);
      after = rows.length < PAGE_ROWS ? undefined : rows.at(-1)?.at(-1);
      for (const row of rows) {
        const [machine = "", app = "", host = "", state, gossip = "", text = "", protocol = ""] =
          row.map(String);
        const place = parseAddress(text);
        if (place === null || state !== "started" || isFromKubernetes({ id: app })) continue;
        const ip = place.host;
        const hostIp = parseAddress(gossip)?.host ?? "";
        const isTls = protocol === "tls" || httpProtocolOf(protocol)?.isTls === true;
        yield { machine, app, host, hostIp, ip, address: joinHostPort(ip, place.port), isTls };
      }
    }
  }
}

function warningOf(message: string): Problem {
  return { kind: "source", severity: "warning", subject: "addresses", message };
}

const MESSAGES = {
  shared: (list: string) =>
    `Different hosts publish different apps at one address, so an app may receive the other's requests: ${list}.` +
    " Correct or delete one of the machines, or enable the relay.",
  loopback: (list: string) =>
    `An edge cannot reach machines on another computer's loopback: ${list}.` +
    " Enable the relay, or publish addresses that edges can reach.",
  bridge: (list: string) =>
    `An edge excludes other computers' machines whose addresses lead to its own container bridge: ${list}.` +
    " Enable the relay, or publish addresses that edges can reach.",
  plaintext: (list: string) =>
    `Edges send unencrypted traffic to public addresses: ${list}.` +
    " Publish each machine on its own host with the relay enabled, or use TLS or a private network.",
};
/** The store thread does nothing else during a query. */
const PAGE_ROWS = 1_000;
const PAGE = `SELECT s.machine_id, m.app_id, m.node_id, m.state, n.address, s.address, s.protocol, s.rowid
  FROM patina_services s LEFT JOIN patina_machines m ON m.id = s.machine_id
  LEFT JOIN patina_nodes n ON n.id = m.node_id WHERE s.rowid > ? ORDER BY s.rowid LIMIT ${PAGE_ROWS}`;
