/** Records what the filters decide in one dry run of a request. */
import { SECRET } from "#base/text/secrets.ts";
import type { Destination } from "#routing/rules/split.ts";
import type { AssumptionSubject, DryRun } from "../../exchange/filter.ts";
import type {
  Assumption,
  FilterEffect,
  Outcome,
  PlannedDestination,
  Rejection,
  RequestPlan,
} from "./request-plan.ts";

export interface TraceOptions {
  readonly isClientAssumed: boolean;
  /** Only the routing rules can stop the request. See `AdmittedRequest`. */
  readonly isAdmitted: boolean;
  /** The option to use at each random choice, in order. Further choices use their first option. */
  readonly choices: readonly number[];
}

/** The response with which a filter has stopped a request. */
export interface FilterResponse {
  readonly status: number;
  readonly error: string | null;
  readonly lines: readonly string[];
}

export class FilterTrace implements DryRun {
  readonly isClientAssumed: boolean;
  readonly isAdmitted: boolean;
  readonly rejections: Rejection[] = [];
  /** The number of options at each random choice that the request has met. */
  readonly optionCounts: number[] = [];
  /** The fraction of all requests that make the same random choices. */
  share = 1;
  rule: RequestPlan["rule"] = null;
  destination: Omit<PlannedDestination, "share"> | null = null;
  authRoute: string | null = null;
  /** Set if the request has reached a machine or a region. */
  forwarded: Outcome | null = null;
  /** The last filter that has stopped the request. */
  stop: (FilterResponse & { readonly filter: string }) | null = null;

  readonly #choices: readonly number[];
  /** A filter that runs again after a wait or a reroute is listed once. */
  readonly #effects = new Map<string, FilterEffect>();
  readonly #assumptions = new Map<string, Assumption>();
  /** The filter that is running, or null during a subrequest, whose filters belong to another request. */
  #step: Step | null = null;

  constructor({ isClientAssumed, isAdmitted, choices }: TraceOptions) {
    this.isClientAssumed = isClientAssumed;
    this.isAdmitted = isAdmitted;
    this.#choices = choices;
  }

  get effects(): FilterEffect[] {
    return [...this.#effects.values()];
  }

  get assumptions(): Assumption[] {
    return [...this.#assumptions.values()];
  }

  /** Starts recording for one call of a filter's hook. `filter` is null in a subrequest. */
  begin(filter: Omit<FilterEffect, "effect"> | null): void {
    this.#step = filter && { ...filter, notes: [], publicHeaders: [], dependsOnClient: false };
  }

  /** Ends the call that `begin` has started. `isIgnored` means that the request continues despite `response`. */
  end(response: FilterResponse | null, isIgnored = false): void {
    const step = this.#step;
    this.#step = null;
    if (step === null) return;
    const { app, name, notes, dependsOnClient } = step;
    if (response !== null && notes.join("") === "") notes.splice(0, Infinity, textOf(response));
    for (const effect of notes)
      this.#effects.set(`${app}\n${name}\n${effect}`, { app, name, effect });
    if (response === null) return;
    const { status, error } = response;
    if (!isIgnored) this.stop = { ...response, filter: name, lines: redact(response, step) };
    else if (status >= 400) {
      const effect = notes.join("; ");
      this.rejections.push({ app, name, effect, status, error, dependsOnClient });
    }
  }

  note(effect: string): void {
    this.#step?.notes.push(effect);
  }

  assume(subject: AssumptionSubject, message: string): void {
    if (subject === "client_address" && !this.isClientAssumed) return;
    this.#assumptions.set(message, { subject, message });
    if (this.#step !== null && OF_CLIENT.includes(subject)) this.#step.dependsOnClient = true;
  }

  reveal(header: string): void {
    this.#step?.publicHeaders.push(header);
  }

  choose(shares: readonly number[]): number {
    if (this.#step === null) return 0;
    const option = Math.min(this.#choices[this.optionCounts.length] ?? 0, shares.length - 1);
    this.optionCounts.push(shares.length);
    this.share *= shares[option] as number;
    return option;
  }

  recordRule(index: number, name: string | null): void {
    if (this.#step !== null) this.rule = { index, name };
  }

  recordDestination(destination: Destination, isForbidden: boolean): void {
    if (this.#step === null) return;
    const { app, service, version, excludedVersions } = destination;
    const named = { app: app || this.#step.app, service, version, excludedVersions };
    this.destination = { ...named, isForbidden };
  }
}

interface Step extends Omit<FilterEffect, "effect"> {
  readonly notes: string[];
  readonly publicHeaders: string[];
  dependsOnClient: boolean;
}

function textOf({ status, error }: FilterResponse): string {
  return `responds with ${status}${error === null ? "" : ` (${error})`}`;
}

/** Hides the header values of a reply, which can come from secret settings. An error's are the edge's own. */
function redact({ error, lines }: FilterResponse, { publicHeaders }: Step): readonly string[] {
  if (error !== null) return lines;
  return lines.map((line) =>
    publicHeaders.some((name) => line.startsWith(`${name}: `))
      ? line
      : line.replace(/:.*/s, `: ${SECRET}`),
  );
}

const OF_CLIENT: readonly AssumptionSubject[] = [
  "client_address",
  "client_certificate",
  "password",
];
