/**
 * Raises `backend-failing` for the backends that one data-plane thread cannot use. Retries hide such a backend
 * from visitors, and without a health check nothing else reports it.
 *
 * A failed connect is listed only after a probe has confirmed it, so a quick restart raises nothing. The probes
 * continue, because a backend that has recovered may receive no request for a long time. The timer runs only
 * while a backend is failing.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { TaskOnDemand } from "#base/task-on-demand.ts";
import { firstItems, setCondition } from "#model/conditions/conditions.ts";
import { placeText } from "#model/rows/service-via.ts";
import { HOST_FAILURES } from "../relay/failures.ts";
import type { Upstream } from "../upstream/types.ts";

interface FailingBackendsOptions {
  readonly log: Logger;
  readonly nowMs: () => number;
  /** Returns false if the backend has left service or its host is down, which other conditions report. */
  readonly isInService: (backend: Upstream) => boolean;
  /** Returns whether the latest connect of any thread to the backend has failed. */
  readonly isUnreachable: (backend: Upstream) => boolean;
  /** Resolves with null if the backend accepts a TCP connection, and otherwise with the failure's code. */
  readonly probe: (backend: Upstream) => Promise<string | null>;
  /** Clears the backend's failed connects, which otherwise remain until its next request. */
  readonly onReachable: (backend: Upstream) => void;
}

interface Failing {
  backend: Upstream;
  /** The code of the latest failed connect of a request. */
  code: string;
  failedMs: number;
  ejectedUntilMs: number;
  /** The confirmed failure, or null before the first probe. */
  text: string | null;
}

export class FailingBackends {
  readonly #options: FailingBackendsOptions;
  /** The backend that was checked last comes last. */
  readonly #byKey = new Map<string, Failing>();
  readonly #checks: TaskOnDemand;
  #messageByApp = new Map<string, string>();

  constructor(options: FailingBackendsOptions) {
    this.#options = options;
    this.#checks = new TaskOnDemand({
      periodMs: PERIOD_MS,
      run: () => this.#check(),
      hasWork: () => this.#byKey.size > 0,
      logFailure: (error) =>
        options.log.debug?.("diagnosis-failed", `a backend was not checked: ${errorText(error)}`),
    });
  }

  connectFailed(backend: Upstream, code: string): void {
    const failing = isRelayFailure(code) ? undefined : this.#track(backend);
    if (failing === undefined) return;
    failing.code = code;
    failing.failedMs = this.#options.nowMs();
  }

  ejected(backend: Upstream, ejectedMs: number): void {
    const failing = this.#track(backend);
    if (failing !== undefined) failing.ejectedUntilMs = this.#options.nowMs() + ejectedMs;
  }

  stop(): void {
    this.#checks.stop();
    this.#byKey.clear();
    this.#list();
  }

  #track(backend: Upstream): Failing | undefined {
    const isFull = this.#byKey.size >= BACKENDS_MAX && !this.#byKey.has(backend.key);
    if (backend.isGateway || isFull) return undefined;
    const failing = this.#byKey.getOrInsertComputed(backend.key, () => ({
      backend,
      code: "",
      failedMs: -Infinity,
      ejectedUntilMs: -Infinity,
      text: null,
    }));
    // A backend that has left service and returned has the same key, but a new object.
    failing.backend = backend;
    this.#checks.start();
    return failing;
  }

  async #check(): Promise<void> {
    for (const [key, { backend }] of this.#byKey)
      if (!this.#options.isInService(backend)) this.#byKey.delete(key);
    const due = this.#byKey.entries().take(PROBES_MAX).toArray();
    await Promise.all(
      due.map(async ([key, failing]) => {
        failing.text = await this.#failureOf(failing);
        if (this.#byKey.delete(key) && failing.text !== null) this.#byKey.set(key, failing);
      }),
    );
    this.#list();
  }

  /** Returns null if the backend works again. */
  async #failureOf(failing: Failing): Promise<string | null> {
    const { probe, isUnreachable, nowMs } = this.#options;
    const { backend } = failing;
    const isProbed = isUnreachable(backend);
    const result = isProbed ? await probe(backend) : null;
    if (result !== null && !isRelayFailure(result)) return `${NOT_ACCEPTING} (${result})`;
    // A probe has no TLS handshake, so only a request can show that handshakes work again.
    const isHandshake = result === null && backend.isTls && !TCP_FAILURES.has(failing.code);
    if (isHandshake && isUnreachable(backend) && nowMs() - failing.failedMs < HANDSHAKE_MS)
      return `fails its TLS handshakes (${failing.code})`;
    // A probe can also succeed while an overloaded backend lets most connects time out.
    const wasDead = TCP_FAILURES.has(failing.code) || failing.text?.startsWith(NOT_ACCEPTING);
    if (isProbed && result === null && wasDead === true) this.#options.onReachable(backend);
    const isEjected = nowMs() < failing.ejectedUntilMs + RELAPSE_MS;
    return isEjected ? "was ejected because its responses fail" : null;
  }

  #list(): void {
    const { log } = this.#options;
    const before = this.#messageByApp;
    const confirmed = [...this.#byKey.values()].filter(({ text }) => text !== null);
    this.#messageByApp = new Map();
    for (const [app, all] of Map.groupBy(confirmed, ({ backend }) => backend.appId)) {
      const backends = firstItems(all.map(describeFailure).toSorted());
      const count = all.length === 1 ? "a backend" : `${all.length} backends`;
      const message = `the app ${app} has lost ${count}: ${backends}`;
      this.#messageByApp.set(app, message);
      if (before.get(app) !== message) setCondition(log, "backend-failing", message, { app });
    }
    for (const app of before.keys())
      if (!this.#messageByApp.has(app)) setCondition(log, "backend-failing", null, { app });
  }
}

function describeFailure({ backend, text }: Failing): string {
  const host = backend.nodeId === "" ? "" : ` on ${backend.nodeId}`;
  return `${placeText(backend)}${host} ${text}`;
}

/** These failures reveal nothing about the backend, and have their own conditions. */
function isRelayFailure(code: string): boolean {
  return code === "RELAY_FULL" || Object.hasOwn(HOST_FAILURES, code);
}

const NOT_ACCEPTING = "does not accept connections";
const TCP_FAILURES = new Set(["ECONNREFUSED", "ENOENT", "EACCES", "EHOSTUNREACH", "ENETUNREACH"]);
const PERIOD_MS = 2_000;
/** Number of backends that are checked in each period. */
const PROBES_MAX = 20;
const BACKENDS_MAX = 500;
/** Twice the longest backoff after a failed connect. */
const HANDSHAKE_MS = 60_000;
/** Time after an ejection in which a backend that still fails is usually ejected again. */
const RELAPSE_MS = 10_000;
