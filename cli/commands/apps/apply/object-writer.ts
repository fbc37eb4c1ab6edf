/** Sends the writes of `patina apply`, either to the API's routes or to their dry runs. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorCode, PatinaError } from "#base/errors.ts";
import type { SetObject } from "#model/rows/set-records.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { PruneResult } from "#proxy/control/sources/apply/requests.ts";
import { differingFields } from "#proxy/control/apps/objects/documents/object-diff.ts";
import { objectKey } from "#proxy/control/apps/objects/object-key.ts";
import { COUNTED_PARTS } from "#replica/store/write/write-conditions.ts";
import { remark } from "../../../terminal/output.ts";
import { type ApiCall, type ApiOptions, callApi, getIfExists } from "../../client/api-client.ts";
import { objectPath, requireSupported } from "../../client/objects-client.ts";
import { inBatches, REQUESTS_MAX } from "./batches.ts";
import type { Declared } from "./declared-object.ts";
import { DELETION_HINT } from "./leftover-machines.ts";
import type { Plan } from "./plan.ts";
import { type Change, labelOf, type Report } from "./report.ts";
import { machinesOf, type Printed } from "./stored-objects.ts";

interface WriterOptions {
  readonly api: ApiOptions;
  readonly plan: Plan;
  readonly report: Report;
  readonly isDryRun: boolean;
}

interface Reply {
  readonly status: number;
  readonly text: () => Promise<string>;
}

type Usage = Record<(typeof COUNTED_PARTS)[number], number>;

export class ObjectWriter {
  readonly #options: WriterOptions;
  /** Number of concurrent writes, which the store can commit together. */
  readonly #batchSize: number;
  /** The parts that a dry run's writes so far would add to each app, which the host counts towards quotas. */
  readonly #earlierByApp = new Map<string, Usage>();
  readonly #deleted = new Set<string>();
  /** Number of writes that each app needs. */
  readonly #writesByApp = new Map<string, number>();
  #hasWaited = false;

  constructor(options: WriterOptions) {
    this.#options = options;
    const { objects, stored } = options.plan;
    const writes = objects.filter(({ needsWrite }) => needsWrite);
    for (const [app, own] of Map.groupBy(writes, ({ wanted }) => appOf(wanted)))
      this.#writesByApp.set(app, own.length);
    this.#batchSize = stored.hasDryRuns || writes.length > SEQUENTIAL_MAX ? REQUESTS_MAX : 1;
  }

  /** Writes one kind after another, because access rules must precede their routes. */
  async put(objects: readonly Declared[]): Promise<void> {
    const writes = objects.filter(({ needsWrite }) => needsWrite);
    for (const ofKind of Map.groupBy(writes, ({ kind }) => kind).values())
      await this.#each(ofKind, (object) => this.#put(object));
  }

  async removeMachines(ids: readonly string[]): Promise<void> {
    await this.#each(this.#remaining(machinesOf(ids)), async (target) => {
      const path = objectPath(target.kind, target.id);
      const reply = await this.#send({ method: "DELETE", path }, this.#stored(target));
      if (reply !== null) await requireSupported(reply);
      return this.#noteDeletion(target);
    });
  }

  /** Reports machines that a deploy has published or deleted. */
  noteDeploy(added: readonly Declared[], removed: readonly string[]): void {
    const { report } = this.#options;
    for (const object of added) report.add(changeOf(object));
    for (const target of this.#remaining(machinesOf(removed)))
      report.add(this.#noteDeletion(target));
  }

  /** Deletes objects of the set, unless the host finds that something else has them. */
  async prune(targets: readonly SetObject[]): Promise<void> {
    const { plan, report } = this.#options;
    await this.#each(this.#remaining(targets), async (target) => {
      const path = objectPath(target.kind, target.id).replace("/v1", () => plan.set?.path ?? "");
      const reply = await this.#send({ method: "DELETE", path }, this.#stored(target));
      if (reply === null) return null;
      const { result, reason } = await readPruneResult(target, reply);
      if (reason !== undefined && target.kind === "machines" && plan.exposed.has(target.id))
        throw new PatinaError(
          "API_REFUSED",
          `it would serve under a weaker rule, and is not pruned because ${reason}; ${DELETION_HINT}`,
        );
      if (reason !== undefined) report.keep(target, reason);
      return result === "deleted" ? this.#noteDeletion(target) : null;
    });
  }

  async patchSet(bodies: readonly object[]): Promise<void> {
    const { plan, report, isDryRun } = this.#options;
    try {
      for (const body of bodies) {
        const reply = await this.#send({ method: "PATCH", path: plan.set?.path ?? "", body }, null);
        if (reply !== null) await requireSupported(reply);
      }
    } catch (error) {
      if (!isDryRun || errorCode(error) !== "API_REFUSED") throw error;
      report.reject(error as PatinaError);
    }
  }

  /** A real run stops after the batch with the first rejection. A dry run reports every rejection. */
  async #each<Target extends SetObject>(
    targets: readonly Target[],
    write: (target: Target) => Promise<Change | null>,
  ): Promise<void> {
    const { report, isDryRun } = this.#options;
    let failure: PatinaError | undefined;
    const run = async (target: Target): Promise<() => void> => {
      try {
        const change = await write(target);
        return () => change && report.add(change);
      } catch (cause) {
        if (!(cause instanceof PatinaError)) throw cause;
        const error = new PatinaError(cause.code, `${labelOf(target)}: ${cause.message}`, {
          cause,
        });
        const isRejection = isDryRun && error.code === "API_REFUSED";
        if (!isRejection) failure ??= error;
        return () => isRejection && report.reject(error, plannedChangeOf(target));
      }
    };
    for (let at = 0; at < targets.length; at += this.#batchSize) {
      // The results are reported in the order of the files.
      for (const reportResult of await inBatches(targets.slice(at, at + this.#batchSize), run))
        reportResult();
      if (failure) throw failure;
    }
  }

  async #put(object: Declared): Promise<Change | null> {
    const { api, report, isDryRun } = this.#options;
    const { kind, id, body, wanted, stored, fields } = object;
    const path = objectPath(kind, id);
    const sending = this.#send({ method: "PUT", path: `${path}?strict=true`, body }, wanted);
    if (stored !== null) this.#count(stored, -1);
    this.#count(wanted, 1);
    const reply = await sending;
    const looksUnchanged = stored !== null && fields.length === 0;
    if (reply === null) return looksUnchanged ? null : changeOf(object);
    // Another host may own an equal object, or may have just published one.
    const other = reply.status === 409 ? await getIfExists<Printed>(api, path) : null;
    if (other !== null && differingFields(other, wanted).length === 0) return null;
    const { version, warnings } = JSON.parse(await requireSupported(reply)) as {
      version: number | null;
      warnings: string[];
    };
    // Warnings about one field were printed with their position when the file was read. Those of a dry run
    // ignore the app's other writes.
    const isCurrent = !isDryRun || this.#writesByApp.get(appOf(wanted)) === 1;
    for (const line of isCurrent ? warnings : [])
      if (/^(?:services?|default_service): /.test(line)) report.warn(`${labelOf(object)}: ${line}`);
    return looksUnchanged && version === null && !isDryRun ? null : changeOf(object);
  }

  /**
   * Sends a write to the app of `subject`, and retries it while a limit delays it. Returns null for a dry run on a
   * host that has none.
   */
  async #send(call: ApiCall, subject: Printed | null): Promise<Reply | null> {
    const { api, plan, isDryRun } = this.#options;
    if (isDryRun && !plan.stored.hasDryRuns) return null;
    const path = isDryRun ? this.#dryRunPath(call.path, subject) : call.path;
    for (let attempt = 1; ; attempt += 1) {
      const response = await callApi(api, { ...call, path });
      const text = await response.text();
      const seconds = Number(response.headers["retry-after"]);
      const attemptsMax = response.status === 429 ? RATE_ATTEMPTS_MAX : BUSY_ATTEMPTS_MAX;
      const isFinal = response.status < 400 || !(seconds > 0) || this.#isOwnerDown(subject, text);
      if (isFinal || attempt >= attemptsMax)
        return { status: response.status, text: () => Promise.resolve(text) };
      if (response.status === 429 && !this.#hasWaited)
        remark("waiting for the token's quota of writes per minute");
      this.#hasWaited ||= response.status === 429;
      await sleep(seconds * 1_000);
    }
  }

  /** Returns whether a machine's owner was unreachable both for the plan and for the write with this response. */
  #isOwnerDown(subject: Printed | null, response: string): boolean {
    if (subject?.services === undefined || !isUnreachable(response)) return false;
    const target = { kind: "machines", id: subject.id } as const;
    return this.#stored(target) !== null && !this.#options.plan.stored.isConfirmed(target);
  }

  #dryRunPath(path: string, subject: Printed | null): string {
    const earlier = subject === null ? undefined : this.#earlierByApp.get(appOf(subject));
    const [route = "", query] = path.replace("/v1/", "/v1/dry-run/").split("?");
    const parameters = new URLSearchParams(query);
    for (const [part, count] of Object.entries(earlier ?? {}))
      if (count !== 0) parameters.set(part, String(count));
    return `${route}?${parameters.toString()}`;
  }

  #count({ app, services, checks }: Printed, sign: 1 | -1): void {
    if (app === undefined) return;
    const usage = this.#earlierByApp.getOrInsertComputed(
      app,
      () => Object.fromEntries(COUNTED_PARTS.map((part) => [part, 0])) as Usage,
    );
    usage[services === undefined ? "hostnames" : "machines"] += sign;
    usage.services += sign * (services?.length ?? 0);
    usage.checks += sign * (checks?.length ?? 0);
  }

  #noteDeletion(target: SetObject): Change {
    const stored = this.#stored(target);
    if (stored !== null) this.#count(stored, -1);
    this.#deleted.add(objectKey(target.kind, target.id));
    return plannedChangeOf(target);
  }

  #remaining(targets: readonly SetObject[]): SetObject[] {
    return targets.filter(({ kind, id }) => !this.#deleted.has(objectKey(kind, id)));
  }

  #stored(target: SetObject): Printed | null {
    return this.#options.plan.stored.get(target);
  }
}

/** A machine on a host that is down stays in the set for a later run, so that its site can move to another host. */
async function readPruneResult({ kind }: SetObject, reply: Reply): Promise<PruneResult> {
  if (kind === "machines" && isUnreachable(await reply.text()))
    return { result: "kept", reason: "its host cannot be reached" };
  return JSON.parse(await requireSupported(reply)) as PruneResult;
}

function isUnreachable(response: string): boolean {
  return parseObject(response)?.["code"] === "MEMBER_UNREACHABLE";
}

function plannedChangeOf(target: SetObject | Declared): Change {
  return "wanted" in target ? changeOf(target) : { action: "delete", ...target, fields: [] };
}

function changeOf({ kind, id, stored, fields }: Declared): Change {
  return { action: stored === null ? "create" : "change", kind, id, fields };
}

function appOf({ id, app = id }: Printed): string {
  return app;
}

/** Without dry runs, up to this many objects are sent one by one, so that nothing is written after a rejected one. */
const SEQUENTIAL_MAX = 100;
/** The writes of a batch compete for a token's quota, and at least one of them wins each round. */
const RATE_ATTEMPTS_MAX = 2 * REQUESTS_MAX;
/** A busy API or a token's concurrent requests can reject a write for a moment. */
const BUSY_ATTEMPTS_MAX = 4;
