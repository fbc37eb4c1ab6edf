/**
 * A cluster member that sends the broadcasts of many hosts to an edge, and serves them by sync. It uses
 * Patina's own transport, SWIM and sync server, but has no database and discards the changes that it
 * receives. Real hosts would need more CPU time than the edge that they overload.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { BATCH_WINDOW_MS } from "#base/batch-window.ts";
import { createPrng } from "#base/prng.ts";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { Bookkeeping } from "#replica/core/bookkeeping/bookkeeping.ts";
import { unixMsToNtp64 } from "#replica/core/hlc.ts";
import { decodePacket, encodePacket } from "#replica/core/swim/codec.ts";
import { wanPreset } from "#replica/core/swim/config.ts";
import { Swim, type SwimInput } from "#replica/core/swim/swim.ts";
import { SYNC_SERVER_DEFAULTS } from "#replica/core/sync/config.ts";
import { SyncServer, type SyncServerInput } from "#replica/core/sync/sync-server.ts";
import { encodeBroadcast } from "#replica/core/wire/uni-payload.ts";
import { NodeNames } from "#replica/corrosion/node-names.ts";
import { Zstd } from "#replica/driver/compression/zstd.ts";
import { QuicTransport } from "#replica/driver/quic/quic-transport.ts";
import { SyncStreams } from "#replica/driver/sync/sync-streams.ts";
import type { ActorId, Address, Changeset, ReadVersionsRequest } from "#replica/types.ts";
import { sleep } from "../support/local-cluster.ts";
import type { StormHost } from "./storm-writes.ts";

export interface StormPlan {
  readonly hostCount: number;
  /** Changes per host and second. */
  readonly rate: number;
  readonly seconds: number;
}

interface StormPeerOptions {
  readonly actorId: ActorId;
  readonly hosts: readonly StormHost[];
  /** The edge's gossip address. */
  readonly edge: Address;
  /** The directory of the `LocalCluster`, which has the gossip certificates. */
  readonly folder: string;
}

export class StormPeer implements AsyncDisposable {
  readonly #options: StormPeerOptions;
  readonly #transport: QuicTransport;
  readonly #bookkeeping = new Bookkeeping();
  readonly #swim: Swim;
  readonly #server: SyncServer;
  readonly #streams: SyncStreams;
  readonly #timer = setInterval(() => this.#tick(), TICK_MS);

  private constructor(options: StormPeerOptions, transport: QuicTransport) {
    const { actorId, edge } = options;
    const stamp = (): bigint => unixMsToNtp64(Date.now());
    this.#options = options;
    this.#transport = transport;
    const self = { id: actorId, addr: transport.local, ts: stamp(), clusterId: 0, memberId: null };
    this.#swim = new Swim({ self, config: wanPreset, prng: createPrng(1), stampTs: stamp });
    this.#server = new SyncServer({
      identity: { actorId, clusterId: 0 },
      config: SYNC_SERVER_DEFAULTS,
      bookkeeping: this.#bookkeeping,
      stamp,
    });
    const zstd = new Zstd({ isEnabled: false, level: 0, folder: null, file: null });
    this.#streams = new SyncStreams(
      transport,
      { client: ignore, server: (input) => this.#serve(input) },
      { zstd, names: new NodeNames(() => NO_TABLES, zstd) },
    );
    this.#runSwim({ kind: "start", bootstrap: [edge] });
  }

  /** Opens the transport and joins the edge's cluster. */
  static async start(options: StormPeerOptions): Promise<StormPeer> {
    const read = (name: string): string => readFileSync(join(options.folder, name), "utf8");
    const certificates = {
      authoritiesPem: read("ca.pem"),
      server: { certificatePem: read("server.pem"), keyPem: read("server.key") },
      client: { certificatePem: read("client.pem"), keyPem: read("client.key") },
      checksServers: true,
    };
    // No member knows this peer's address before the constructor has announced it.
    const transport = await QuicTransport.open(
      { local: "127.0.0.1:0", certificates, addonPath: http3AddonPath() },
      {
        datagram: (bytes) => peer.#onDatagram(bytes),
        biStream: (stream) => peer.#streams.accept(stream),
        uniFrames: ignore,
        rtt: ignore,
        connection: ignore,
      },
    );
    const peer: StormPeer = new StormPeer(options, transport);
    return peer;
  }

  /** Broadcasts each host's first version. */
  createMachines(): void {
    for (const host of this.#options.hosts) this.#send(this.#write(host, 1));
  }

  /**
   * Sends what an edge in a small cluster receives: one stream per host and batch window, and a relayed
   * second copy of every change. Resolves with the number of changes. The edge cannot slow the storm down.
   */
  async storm({ hostCount, rate, seconds }: StormPlan): Promise<number> {
    const hosts = this.#options.hosts.slice(0, hostCount);
    const startMs = performance.now();
    const copies: Uint8Array[] = [];
    let written = 0;
    for (let atMs = BATCH_WINDOW_MS; atMs <= seconds * 1_000; atMs += BATCH_WINDOW_MS) {
      await sleep(startMs + atMs - performance.now());
      const count = Math.floor((rate * atMs) / 1_000) - written;
      written += count;
      for (const host of count > 0 ? hosts : []) {
        const frames = this.#write(host, count);
        this.#send(frames);
        copies.push(...frames);
      }
      if (atMs % RELAY_MS !== 0) continue;
      while (copies.length > 0) this.#send(copies.splice(0, RELAYED_FRAMES_MAX));
    }
    return written * hosts.length;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#timer);
    await this.#transport.close();
  }

  #write(host: StormHost, count: number): Uint8Array[] {
    const frames = Array.from({ length: count }, () => encodeBroadcast(host.write(), 0));
    this.#bookkeeping.recordComplete(host.actorId, { start: 1, end: host.head });
    return frames;
  }

  /** Sends one stream. If that fails, the edge fetches its changes by sync, as from a real host. */
  #send(frames: readonly Uint8Array[]): void {
    void this.#transport.sendUni(this.#options.edge, frames);
  }

  #tick(): void {
    this.#runSwim({ kind: "tick" });
    this.#serve({ kind: "tick" });
  }

  #onDatagram(bytes: Uint8Array): void {
    const packet = decodePacket(bytes);
    if (packet.ok)
      this.#runSwim({ kind: "received", packet: packet.value, packetBytes: bytes.length });
  }

  #runSwim(input: SwimInput): void {
    this.#swim.handle(input, performance.now());
    for (const output of this.#swim.drain()) {
      if (output.kind === "send")
        this.#transport.sendDatagram(output.target, encodePacket(output.packet));
    }
  }

  #serve(input: SyncServerInput): void {
    this.#server.handle(input, performance.now());
    for (const output of this.#server.drain()) {
      if (output.kind === "read") {
        const { requestId, request } = output;
        const changesets = this.#read(request);
        queueMicrotask(() => this.#serve({ kind: "versions", requestId, changesets }));
      } else if (output.kind !== "clock" && output.kind !== "notify") {
        this.#streams.performServer(output);
      }
    }
  }

  /** No version is sent in parts, so the edge never requests a part of one. */
  #read({ actorId, need }: ReadVersionsRequest): Changeset[] {
    const host = this.#options.hosts.find((one) => one.actorId === actorId);
    return host !== undefined && need.kind === "full" ? host.read(need.versions) : [];
  }
}

function ignore(): void {}

const TICK_MS = 50;
/** Time for which a member collects the changes that it relays as a second path. */
const RELAY_MS = 500;
/** Number of the storm's frames in a full stream of 64 KiB. */
const RELAYED_FRAMES_MAX = 300;
const NO_TABLES: ReadonlySet<string> = new Set();
