/**
 * Times the TCP connects that `DistanceSurvey` requests. It runs on the table thread, which is
 * mostly idle, so its samples are more accurate than those of a thread that serves requests.
 */
import { connect, type Socket } from "node:net";
import type { DistanceProbe, DistanceSurvey } from "#routing/table/places/distance-survey.ts";

interface DistanceProberOptions {
  readonly survey: DistanceSurvey;
  /** Runs a change as soon as the routing table may be modified. */
  readonly whenFree: (change: () => void) => void;
  /** Returns the round trip that fault injection adds to an address. */
  readonly emulatedRttMs: (probe: DistanceProbe) => number;
}

export class DistanceProber {
  readonly #options: DistanceProberOptions;
  readonly #sockets = new Set<Socket>();
  #isScheduled = false;
  #isStopped = false;

  constructor(options: DistanceProberOptions) {
    this.#options = options;
    options.survey.onWork = () => this.#schedule();
  }

  stop(): void {
    this.#isStopped = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setTimeout(() => this.#change(() => this.#run()), INTERVAL_MS).unref();
  }

  #run(): void {
    const { survey } = this.#options;
    this.#isScheduled = false;
    // Probes that start together would measure each other's CPU time.
    const probesMax = this.#sockets.size < SOCKETS_MAX ? 1 : 0;
    for (const probe of survey.run(performance.now(), probesMax)) this.#probe(probe);
    if (survey.hasWork) this.#schedule();
  }

  #probe(probe: DistanceProbe): void {
    const socket = connect({ host: probe.host, port: probe.port, timeout: TIMEOUT_MS }).unref();
    let startedAtMs = performance.now();
    this.#sockets.add(socket);
    socket.on("connectionAttempt", () => (startedAtMs = performance.now()));
    socket.on("connect", () => {
      const rttMs = performance.now() - startedAtMs + this.#options.emulatedRttMs(probe);
      socket.destroy();
      this.#change(() => this.#options.survey.probed(probe, rttMs));
    });
    // A failure leaves the distance unchanged. Requests and health checks decide whether a machine is down.
    socket.on("timeout", () => socket.destroy()).on("error", () => socket.destroy());
    socket.on("close", () => this.#sockets.delete(socket));
  }

  #change(change: () => void): void {
    this.#options.whenFree(() => {
      if (!this.#isStopped) change();
    });
  }
}

/** Limits an edge to 100 probes per second. */
const INTERVAL_MS = 10;
const SOCKETS_MAX = 32;
/** Linux resends a SYN after one second, and the connect time is then no longer a round trip. */
const TIMEOUT_MS = 950;
