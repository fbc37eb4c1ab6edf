/** Sends simulated requests through two readers of one routing table in turn, as two threads would. */
import { assert } from "#base/errors.ts";
import { RoutingTable } from "../routing-table.ts";
import { hostnameRow, machineRows, rowsEvent } from "../rows-fixture.ts";
import { allocateSharedTable, attachReader, planOfReader } from "../table/shared-table.ts";
import { AttemptTracker } from "./attempt-tracker.ts";
import type { OutlierRules } from "./outlier-detector.ts";
import { createAttemptFacts, type Evidence } from "./attempt-facts.ts";
import { NO_STEERING, SteeredPicker, tagOf } from "./steering.ts";

/** The latency of a successful response, an immediate redirect, or any other result. */
type Result = number | "redirect" | Evidence;

interface TestRequest {
  readonly endpoint?: number;
  readonly variant?: number;
  /** The machine that the request's sticky cookie names. */
  readonly session?: string;
  readonly visitorAddress?: string;
  readonly isTunnel?: boolean;
  readonly defersRetest?: boolean;
}

/** An app whose machines are named `m0`, `m1` and so on. */
export class TestApp {
  readonly table: RoutingTable;
  readonly ejections: { id: string; cause: string; ejectedMs: number }[] = [];
  readonly countById = new Map<string, number>();
  readonly threads;
  nowMs = 0;
  #sent = 0;

  constructor(machines: number, rules: Partial<OutlierRules> = {}) {
    const size = { bytesMax: 2 ** 22, servicesMax: 4_096, hostsMax: 4 };
    const shared = allocateSharedTable({ ...size, readers: 3, salt: [1, 2] });
    this.table = new RoutingTable({ standpoint: { region: "ams" }, shared });
    const rows = Array.from({ length: machines }, (_, at) => machineRows(`m${at}`));
    this.table.apply(rowsEvent([hostnameRow(), ...rows.flat()]));
    this.threads = [1, 2].map((number) => {
      const plan = planOfReader(shared, number);
      const reader = attachReader(plan);
      reader.latencyFactor = 5;
      const tracker = new AttemptTracker(reader, {
        outliers: { ...RULES, ...rules },
        onOutlier: ({ machineId: id }, verdict) => {
          if (verdict.ejectedMs > 0) this.ejections.push({ id, ...verdict });
        },
      });
      return { plan, reader, tracker, picker: new SteeredPicker(reader) };
    });
  }

  /** Starts a request, which stays in flight until `end`. */
  start(options: TestRequest = {}) {
    const { endpoint = 0, variant = 0, session, isTunnel = false, defersRetest = false } = options;
    const { visitorAddress = "192.0.2.1" } = options;
    const thread = this.threads[this.#sent++ % 2];
    assert(thread !== undefined, "there are two threads");
    const { reader, tracker, picker } = thread;
    const steering = session ? { ...NO_STEERING, machineTag: tagOf(session) } : NO_STEERING;
    const request = { route: "a.test", isLocal: false, mayOverflow: true, isTunnel, steering };
    const { candidate } = picker.pick(
      { ...request, defersRetest, endpoint, visitorAddress },
      [],
      this.nowMs,
    );
    assert(candidate !== null, "no machine was picked");
    const id = candidate.machineId;
    const facts = { ...createAttemptFacts(), host: "a.test", endpoint, isPinned: !!session };
    facts.visitorAddress = visitorAddress;
    this.countById.set(id, (this.countById.get(id) ?? 0) + 1);
    reader.started(candidate);
    tracker.start(candidate, facts, this.nowMs);
    if (isTunnel) {
      facts.open = "tunnel";
      tracker.open(candidate, facts, this.nowMs);
    }
    const end = (result: Result): void => {
      facts.isRedirect = result === "redirect";
      const outcome = result === "redirect" ? 1 : result;
      facts.evidence = typeof outcome === "number" ? "success" : outcome;
      facts.latencyMs = typeof outcome === "number" ? outcome + candidate.rttMs : ABANDONED_MS;
      if (facts.needsVariant || facts.evidence !== "success") facts.variant = variant;
      tracker.end(candidate, facts, this.nowMs);
      reader.finished(candidate);
    };
    /** Reports bytes of a streamed response. The first call also reports its head. */
    const stream = (): void => {
      if (facts.open === "stream") return tracker.beginBody(facts, this.nowMs);
      facts.open = "stream";
      facts.evidence = "success";
      tracker.open(candidate, facts, this.nowMs);
    };
    return { id, end, stream, hedgeAfterMs: facts.hedgeAfterMs };
  }

  /** Sends one request after another for the given time, and returns the fraction that went to `m0`. */
  run(
    seconds: number,
    respond: (id: string, count: number) => Result,
    rate = 200,
    request: TestRequest = {},
  ): number {
    let hits = 0;
    for (let sent = 0; sent < seconds * rate; sent += 1) {
      this.nowMs += 1_000 / rate;
      const { id, end } = this.start(request);
      end(respond(id, this.countById.get(id) ?? 0));
      hits += Number(id === "m0");
    }
    return hits / (seconds * rate);
  }

  avoided(): string[] {
    return this.table.explain("a.test", this.nowMs).candidates.map((one) => one.avoidedFor);
  }
}

const ABANDONED_MS = 2_000;
const RULES: OutlierRules = {
  consecutiveFailures: 5,
  failureShare: 0.3,
  ejectionMs: 10_000,
  ejectionMaxMs: 300_000,
  slowStartMs: 10_000,
  ejectedShareMax: 0.5,
};
