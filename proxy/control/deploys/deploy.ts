/** Defines a deploy in progress, and the waits that both kinds of deploy share. */
import { addAbortListener } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import { printDuration } from "#base/text/duration.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { PORT_CHECK } from "../../../replica/store/write/check-definition.ts";
import type { StoredObject } from "../../../replica/store/write/objects.ts";
import type { HandoverReader } from "./handover-route.ts";
import type { CheckRunner } from "../apps/checks/check-runner.ts";
import type { EdgeGoal } from "../apps/objects/drain/drain-message.ts";
import { describeWaitingEdges } from "../apps/objects/drain/edge-reasons.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type { AppGrant } from "../apps/tokens/token-documents.ts";
import type { DeployEvent } from "./operations.ts";

export type Machine = StoredObject<"machines">;

export interface DeployHost {
  readonly publisher: Publisher;
  readonly checks: Pick<CheckRunner, "tryCheck" | "checkPort">;
  readonly handover: { readonly sources: HandoverReader };
  readonly region: string;
  readonly isRestricted: boolean;
  /** Aborts when the replica stops. */
  readonly stopping: AbortSignal;
}

export interface Deploy extends DeployHost {
  readonly app: string;
  /** The limit for the new machines to serve, and again for the drain. */
  readonly timeoutMs: number;
  /** The backend with the permissions of the request's token. */
  readonly backend: ObjectBackend;
  readonly grant: AppGrant | null;
  /** Aborts when the client disconnects or the replica stops. */
  readonly signal: AbortSignal;
  readonly send: (event: DeployEvent) => void;
}

/** A part of a deploy that has its own timeout. */
export class Phase {
  readonly #deploy: Deploy;
  readonly #code: string;
  readonly #deadlineMs: number;
  #reason = "";

  /** `code` is the error code of a timeout. */
  constructor(deploy: Deploy, code: "DEPLOY_FAILED" | "DRAIN_TIMEOUT") {
    this.#deploy = deploy;
    this.#code = code;
    this.#deadlineMs = performance.now() + deploy.timeoutMs;
  }

  /** Repeats `attempt` until it returns null instead of a reason to wait. Each new reason is sent as progress. */
  async until(attempt: () => Promise<string | null>): Promise<void> {
    const { signal, send, timeoutMs } = this.#deploy;
    for (;;) {
      if (signal.aborted) throw new PatinaError(this.#code, INTERRUPTED);
      const reason = await this.#limit(attempt());
      if (reason === null) return;
      if (performance.now() >= this.#deadlineMs)
        throw new PatinaError(this.#code, `timed out after ${printDuration(timeoutMs)}: ${reason}`);
      if (reason !== this.#reason) send({ progress: `waiting: ${reason}` });
      this.#reason = reason;
      await sleep(PAUSE_MS);
    }
  }

  /** Abandons an attempt after an interruption or the timeout, because a check's own timeout can be a day. */
  async #limit(attempt: Promise<string | null>): Promise<string | null> {
    const { promise, resolve } = Promise.withResolvers<string>();
    const abandon = (): void => resolve(this.#reason || "a check has not finished");
    using _timer = setTimeout(
      abandon,
      Math.max(this.#deadlineMs - performance.now(), 0) + GRACE_MS,
    );
    using _listener = addAbortListener(this.#deploy.signal, abandon);
    return await Promise.race([attempt, promise]);
  }
}

/** Returns this host's machines of the app. */
export function listOwnMachines({ backend, app, publisher }: Deploy): Promise<readonly Machine[]> {
  const filter = { appId: app, nodeId: publisher.nodeId };
  return backend.list("machines", { ...filter, after: "", limit: MACHINES_MAX });
}

/**
 * Returns why a machine is not healthy, or null. It probes the machine, because a stored status can be half a
 * minute old. A service without a check must respond.
 */
export async function findHealthProblem(deploy: Deploy, machine: Machine): Promise<string | null> {
  const { services, checks } = machine;
  for (const stored of services) {
    const service = { ...stored, address: stored.resolvedAddress ?? stored.address };
    const own = checks.filter(({ service: name }) => name === service.name || name === "");
    const defined = own.flatMap(({ definition }) => definition ?? []);
    // One probe runs at a time, because a customer's machine can have 1,000 checks.
    for (const definition of defined.length > 0 ? defined : [RESPONSE_CHECK]) {
      if (deploy.signal.aborted) return INTERRUPTED;
      const failure = await deploy.checks.tryCheck(deploy.app, service, definition);
      const path = definition.type === "http" ? `${definition.path} on ` : "";
      if (failure !== null) return `the check of ${path}${stored.address} fails: ${failure}`;
    }
  }
  return findStoredProblem(machine);
}

/**
 * Returns why a machine that was healthy cannot serve any more, or null. Its server need only be running,
 * because its workers may now be too busy to respond in time.
 */
export async function findFailure(deploy: Deploy, id: string): Promise<string | null> {
  const { app, backend, checks } = deploy;
  const machine = await backend.get("machines", id);
  if (machine === null) return `${id} was removed`;
  if (machine.cordonedAtMs !== undefined) return `${id} is cordoned`;
  for (const stored of machine.services) {
    const service = { ...stored, address: stored.resolvedAddress ?? stored.address };
    const failure = await (HTTP_PROTOCOLS.has(service.protocol)
      ? checks.checkPort(service, RESPONSE_CHECK.timeoutMs)
      : checks.tryCheck(app, service, RESPONSE_CHECK));
    if (failure !== null) return `${stored.address} is not running: ${failure}`;
  }
  return findStoredProblem(machine);
}

function findStoredProblem({ id, state, checks }: Machine): string | null {
  const critical = checks.find(({ status }) => status === "critical");
  if (critical !== undefined) return `the check ${critical.name} of ${id} is critical`;
  return state === "started" ? null : `the state of ${id} is ${state}`;
}

/** Polls the edges briefly. Returns null once the machine is drained or has reached `goal`, and otherwise the reason. */
export async function pollEdges(
  deploy: Deploy,
  id: string,
  goal?: EdgeGoal,
): Promise<string | null> {
  const { publisher, signal, send, timeoutMs } = deploy;
  const round = new AbortController();
  using _limit = setTimeout(() => round.abort(), Math.min(POLL_MS, timeoutMs));
  const ending = AbortSignal.any([signal, round.signal]);
  const { isDrained, edges } = await publisher.backend.drain(id, ending, goal);
  const state = goal === "routed" ? "has not reached every edge" : "is not drained";
  if (!isDrained) return `${id} ${state}: ${describeWaitingEdges(edges)}`;
  for (const { node, state: edgeState, reason, isOutdated } of edges) {
    if (isOutdated)
      send({ warning: `${node} runs an earlier version, and cannot report on ${id}` });
    else if (edgeState === "down")
      send({ warning: `edge ${node} was skipped for ${id}: ${reason ?? "it is down"}` });
  }
  if (edges.some(({ isOutdated }) => isOutdated)) await sleep(OUTDATED_EDGE_MS);
  const count = edges.filter((edge) => edge.state === "drained").length;
  const verb = goal === "routed" ? "in service" : "drained";
  send({ progress: `${id}: ${verb} on ${count} ${count === 1 ? "edge" : "edges"}` });
  return null;
}

/** Polls the edges for each machine in `pending`, and deletes the drained ones from it. */
export async function pollDrains(
  deploy: Deploy,
  pending: Set<string>,
  goal?: "removed",
): Promise<string | null> {
  const polls = [...pending].slice(0, DRAINS_MAX).map(async (id) => {
    const reason = await pollEdges(deploy, id, goal);
    if (reason === null) pending.delete(id);
    return reason;
  });
  const reason = (await Promise.all(polls)).find((one) => one !== null);
  return reason ?? (pending.size > 0 ? `${pending.size} more machines are not drained` : null);
}

export function rejectedError(text: string): PatinaError {
  return new PatinaError("DEPLOY_REJECTED", text);
}

export const INTERRUPTED = "the deploy was interrupted";
/** Number of machines whose drains are polled concurrently, which a restricted host's member limits too. */
const DRAINS_MAX = 16;
const PAUSE_MS = 250;
/** Duration of one round of polls. It covers a retry to the farthest edge. */
const POLL_MS = 2_000;
/** Time for a change to reach an edge that cannot confirm it. */
const OUTDATED_EDGE_MS = 2_000;
/** Time after a timeout in which the last attempt can still finish, so that the error has its reason. */
const GRACE_MS = 10_000;
const RESPONSE_CHECK = { ...PORT_CHECK, timeoutMs: 2_000 };
const MACHINES_MAX = 10_000;
