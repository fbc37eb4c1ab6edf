/**
 * Drives `HostPresence`: it probes machines, and passes each host's status and distance to the
 * routing table.
 */
import { PatinaError } from "#base/errors.ts";
import { acceptsConnection } from "#base/net/tcp-probe.ts";
import { displacementProblem, parseDisplacements } from "#model/rows/displacements.ts";
import { listHostSessions, probeHost } from "#proxy/relay/outbound/hub-client.ts";
import { machineHostTest } from "#proxy/table-builder/routing-guards.ts";
import { readGrantRow } from "../../grants/grant-rows.ts";
import type { ControlContext } from "../../../service.ts";
import { HostPresence, type MemberView } from "../core/host-presence.ts";
import { actorOfHost, type ClusterView } from "./cluster-view.ts";
import { parseServicePlace } from "#routing/table/service-place.ts";

type PresenceContext = Pick<
  ControlContext,
  "config" | "replica" | "log" | "metrics" | "reportHost" | "stateFolder"
>;

export class PresenceDriver {
  readonly #context: PresenceContext;
  readonly #view: ClusterView;
  readonly #members: MemberView;
  readonly #presence = new HostPresence();
  #sessionRttByHost = new Map<string, number>();
  #isPolling = false;

  constructor(context: PresenceContext, view: ClusterView, members: MemberView) {
    this.#context = context;
    this.#view = view;
    this.#members = { ...members, sessionRttMs: (host) => this.#sessionRttByHost.get(host) };
  }

  /** Sends the leases to this edge's relay, and reads the distances of the outbound-only hosts. */
  async pollSessions(): Promise<void> {
    const { config, stateFolder } = this.#context;
    if (this.#isPolling || config.relay.mode === "off") return;
    this.#isPolling = true;
    const leases = Array.from(
      this.#view.book.holders,
      ([host, { instance }]) => [host, instance] as const,
    );
    const sessions = await listHostSessions(stateFolder, leases);
    this.#sessionRttByHost = new Map(sessions.map(({ host, rttMs }) => [host, rttMs]));
    this.#isPolling = false;
  }

  review(host: string): void {
    const lease = this.#view.book.holders.get(host);
    // A removed host's leases remain, and a member may have its name by now.
    if (lease === undefined || this.#view.members.has(host)) return this.#presence.forget(host);
    const { reportHost } = this.#context;
    for (const output of this.#presence.review(host, lease, this.#members, performance.now())) {
      const actorId = actorOfHost(host);
      if (output.kind === "probe") void this.#probe(host);
      else if (output.kind === "rtt") reportHost({ kind: "rtt", actorId, rttMs: output.rttMs });
      else reportHost({ kind: "host", actorId, isDown: output.isDown });
    }
  }

  async #probe(host: string): Promise<void> {
    const { replica, config, log, metrics, stateFolder } = this.#context;
    const sql =
      "SELECT s.address FROM patina_machines m JOIN patina_services s ON s.machine_id = m.id" +
      ` WHERE m.node_id = ? AND m.state = 'started' ORDER BY random() LIMIT ${ADDRESSES_MAX}`;
    try {
      const isAllowed = machineHostTest(config.routing) ?? (() => true);
      const row = await readGrantRow(replica, { kind: "displaced", name: host });
      const lost = parseDisplacements(row ?? "");
      const targets = (await replica.store.select(sql, [host]))
        .flatMap(([address]) => parseServicePlace(String(address)) ?? [])
        .filter((target) => displacementProblem(host, lost, target) === null)
        .flatMap((target) =>
          target.via ? (target.via.relay ?? []) : isAllowed(target.host) ? target : [],
        );
      const isReachable =
        (await probeHost(stateFolder, host)) !== null ||
        (await Promise.all(targets.map(acceptsConnection))).includes(true);
      const result = isReachable ? "reachable" : "unreachable";
      metrics.counter("patina_restricted_probes_total", { result }).add();
      this.#presence.probed(host, isReachable);
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      log.debug?.("leases-not-read", `cannot read the machines of ${host}: ${error.message}`);
      this.#presence.probed(host, true);
    }
  }
}

const ADDRESSES_MAX = 3;
