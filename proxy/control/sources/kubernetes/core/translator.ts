/**
 * Translates the objects of a Kubernetes cluster to Patina's apps, hostnames, machines and
 * certificates, and to statuses. It runs these stages in order, each only for the subjects that a
 * change affects:
 *
 * 1. Validate each Gateway and Ingress (`gateways.ts`, `ingresses.ts`).
 * 2. Assign addresses, hostnames and certificates among all of them (`claims.ts`).
 * 3. Compare the Ingresses of each host (`ingress-hosts.ts`).
 * 4. Convert each route, and attach it to listeners (`routes.ts`, `rules.ts`).
 * 5. Build the app of each hostname (`hosts.ts`).
 * 6. Build the app and machines of each Service port (`backends.ts`).
 * 7. Build the status of each object (`statuses.ts`).
 */
import { errorText } from "#base/errors.ts";
import { withDefaultAnnotations } from "./ingress/annotation-defaults.ts";
import { translateExternal } from "./auth-destinations.ts";
import { backendAppId, Backends } from "./backends.ts";
import { Claims } from "./claims.ts";
import { FormerIngresses } from "./ingress/former-ingresses.ts";
import { readGateway } from "./gateways.ts";
import { translateHost } from "./hosts.ts";
import { translateDefaultCertificate } from "./ingress/ingress-certificates.ts";
import { IngressHosts } from "./ingress/ingress-hosts.ts";
import { readIngress, translateIngress } from "./ingress/ingresses.ts";
import {
  createModel,
  type Model,
  nonEmpty,
  type Output,
  outputKey,
  type StatusUpdate,
  type TranslatorSettings,
  type Warnings,
} from "./model.ts";
import {
  type Ingress,
  keyOf,
  type Kind,
  type KubeObject,
  type RouteKind,
  splitId,
} from "./resources.ts";
import { translateRoute } from "./routes.ts";
import { StatusBuilder } from "./statuses.ts";
import { isSame, type Stage, type Table, Tracker } from "./tables.ts";

export interface Changes {
  /** By `outputKey`. Null means that the object is no longer wanted. */
  readonly outputs: ReadonlyMap<string, Output | null>;
  /** By `KIND NAMESPACE/NAME`. Null means that an earlier update is no longer needed. */
  readonly statuses: ReadonlyMap<string, StatusUpdate | null>;
  /** By `KIND NAMESPACE/NAME`. Null means that the object has no warnings any more. */
  readonly warnings: ReadonlyMap<string, Warnings | null>;
  /** The backends that use terminating endpoints. Call `failOver` for those that another region runs. */
  readonly terminating: readonly { readonly key: string; readonly appId: string }[];
  /** The machines for which terminating endpoints wait. Call `confirm` once the edges have one. */
  readonly awaited: readonly {
    readonly key: string;
    readonly ip: string;
    readonly machineId: string;
  }[];
  /** The number of tasks that have run. */
  readonly taskCount: number;
}

export interface Clock {
  /** A monotonic time. */
  readonly nowMs: number;
  /** The time of day in RFC 3339 format, without fractions of a second. */
  readonly timestamp: string;
}

export class Translator {
  readonly #tracker = new Tracker();
  readonly #model: Model;
  readonly #claims: Claims;
  readonly #backends: Backends;
  readonly #backendStage: Stage;
  readonly #formerIngresses = new FormerIngresses();
  #outputs = new Map<string, Output | null>();
  #statuses = new Map<string, StatusUpdate | null>();
  #warnings = new Map<string, Warnings | null>();
  #clock: Clock = { nowMs: 0, timestamp: "" };

  constructor(settings: TranslatorSettings) {
    const model = (this.#model = createModel(this.#tracker, settings));
    const claims = (this.#claims = new Claims(model));
    this.#backends = new Backends(model);
    const frontends = this.#addStage("frontend", (id) => this.#readFrontend(id));
    this.#addStage("claims", () => (claims.assign(), true)).dirty.add("all");
    this.#addStage("certificate", (id) => this.#translateDefault(id)).dirty.add(
      "default certificate",
    );
    const ingressHosts = new IngressHosts(model);
    const comparisons = this.#addStage("comparison", (host) => ingressHosts.update(host));
    model.inputs.Ingress.onGroupChange = (group) => {
      if (!group.includes(" ")) comparisons.dirty.add(group);
    };
    const routes = this.#addStage("route", (id) => this.#translateRoute(id));
    const hosts = this.#addStage("host", (name) => this.#translateHost(name));
    this.#backendStage = this.#addStage("backend", (key) => this.#translateBackend(key));
    const statuses = this.#addStage("status", (id) => this.#buildStatus(id));
    const stagesByKind: Partial<Record<Kind, readonly Stage[]>> = {
      GatewayClass: [statuses],
      BackendTLSPolicy: [statuses],
      Gateway: [frontends, statuses],
      Ingress: [frontends, routes, statuses],
      HTTPRoute: [routes, statuses],
      GRPCRoute: [routes, statuses],
    };
    for (const [kind, stages] of Object.entries(stagesByKind)) {
      model.inputs[kind as Kind].onChange = (key: string) => {
        for (const stage of stages) stage.dirty.add(`${kind} ${key}`);
      };
    }
    model.listeners.onGroupChange = (name) => hosts.dirty.add(name);
    model.attachments.onGroupChange = (group) => {
      const [kind, id = ""] = group.split(" ");
      (kind === "host" ? hosts : this.#backendStage).dirty.add(id);
    };
    model.statuses.onChange = (id, _before, after) => this.#statuses.set(id, after ?? null);
    model.warnings.onChange = (id, _before, after) => this.#warnings.set(id, after ?? null);
    model.outputs.onChange = (_task, before = [], after = []) => this.#recordOutputs(before, after);
  }

  /** Replaces all objects of a kind with the result of a complete list. */
  replace(kind: Kind, objects: readonly KubeObject[]): void {
    this.#inputsOf(kind).replaceAll(
      new Map(objects.map((one) => [keyOf(one.metadata), this.#prepare(kind, one)])),
    );
  }

  put(kind: Kind, object: KubeObject): void {
    this.#inputsOf(kind).set(keyOf(object.metadata), this.#prepare(kind, object));
  }

  delete(kind: Kind, object: KubeObject): void {
    this.#inputsOf(kind).set(keyOf(object.metadata), undefined);
  }

  /** The tables of the last `flush`, which the caller must not change. */
  get model(): Model {
    return this.#model;
  }

  /** Identifies the holders of all hostnames and certificate names. The set is replaced when it changes. */
  get heldClaims(): ReadonlySet<string> {
    return this.#claims.held;
  }

  /** Sets the published apps' names by ID, and earlier `heldClaims`. Call it before the first `flush`. */
  restore(names: ReadonlyMap<string, string>, heldClaims: ReadonlySet<string>): void {
    this.#model.publishedNames.replaceAll(names);
    this.#claims.held = heldClaims;
  }

  /** Withdraws a backend's terminating endpoints, so that its requests go to another region. */
  failOver(key: string): void {
    this.#backends.failedOver.add(key);
    this.#backendStage.dirty.add(key);
  }

  /** Withdraws a backend's terminating endpoints, because the edges can route to a ready one. */
  confirm({ key, ip }: Changes["awaited"][number]): void {
    this.#backends.confirm(key, ip);
    this.#backendStage.dirty.add(key);
  }

  /** Records why an output could not be written, or with null that it has been. */
  setFailure(key: string, message: string | null): void {
    this.#model.failures.set(key, message ?? undefined);
  }

  /** Returns the changes since the last call. Do not call it before every kind has been listed. */
  flush(clock: Clock): Changes {
    this.#clock = clock;
    for (const [key, dueMs] of this.#backends.dueMs)
      if (dueMs <= clock.nowMs) this.#backendStage.dirty.add(key);
    const taskCount = this.#tracker.run();
    const terminating = Array.from(this.#backends.terminating, (key) => ({
      key,
      appId: backendAppId(this.#model, key),
    }));
    this.#backends.terminating.clear();
    const awaited = Array.from(this.#backends.awaited, ([key, one]) => ({ key, ...one }));
    this.#backends.awaited.clear();
    const outputs = this.#outputs;
    const statuses = this.#statuses;
    const warnings = this.#warnings;
    this.#outputs = new Map();
    this.#statuses = new Map();
    this.#warnings = new Map();
    return { outputs, statuses, warnings, terminating, awaited, taskCount };
  }

  /** Returns the time at which `flush` must be called even if nothing has changed, or Infinity. */
  deadlineMs(): number {
    return this.#backends.dueMs.values().reduce((first, ms) => Math.min(first, ms), Infinity);
  }

  problems(): string[] {
    return [...this.faults(), ...this.failures()];
  }

  /** Describes the mistakes in the cluster's objects. */
  faults(): string[] {
    return this.#model.problems.all().flat();
  }

  /** Returns the current messages of `setFailure`. */
  failures(): string[] {
    return [...this.#model.failures.all()];
  }

  #prepare(kind: Kind, object: KubeObject): KubeObject {
    return kind === "Ingress"
      ? withDefaultAnnotations(this.#model.settings, object as Ingress)
      : object;
  }

  #translateDefault(id: string): boolean {
    const { outputs, problems } = translateDefaultCertificate(this.#model);
    this.#model.outputs.set(id, nonEmpty(outputs));
    this.#model.problems.set(id, nonEmpty(problems));
    return true;
  }

  #inputsOf(kind: Kind): Table<KubeObject> {
    return this.#model.inputs[kind] as unknown as Table<KubeObject>;
  }

  /** An unexpected object in one namespace must not stop the translation for all others. */
  #addStage(name: string, run: Stage["run"]): Stage {
    return this.#tracker.addStage((id) => {
      const key = `error in ${name} ${id}`;
      try {
        this.#model.problems.set(key, undefined);
        return run(id);
      } catch (error) {
        const problem = `${id} could not be translated, so its previous state stays: ${errorText(error)}`;
        this.#model.problems.set(key, [problem]);
        return true;
      }
    });
  }

  #readFrontend(id: string): boolean {
    const model = this.#model;
    const [kind, key] = splitId(id);
    const gateway = kind === "Gateway" ? model.inputs.Gateway.get(key) : undefined;
    const ingress = kind === "Ingress" ? model.inputs.Ingress.get(key) : undefined;
    model.requests.set(
      id,
      gateway ? readGateway(model, gateway) : ingress && readIngress(model, ingress),
    );
    return (gateway ?? ingress) !== undefined;
  }

  #translateRoute(id: string): boolean {
    const model = this.#model;
    const [kind, key] = splitId(id);
    const ingress = kind === "Ingress" ? model.inputs.Ingress.get(key) : undefined;
    const route = kind === "Ingress" ? undefined : model.inputs[kind as RouteKind].get(key);
    const result = route
      ? translateRoute(model, kind as RouteKind, route)
      : ingress && translateIngress(model, ingress);
    model.attachments.set(id, result?.attachment);
    model.reports.set(id, result?.report);
    return (route ?? ingress) !== undefined;
  }

  #translateHost(hostname: string): boolean {
    const { outputs, overflows, attachments } = this.#model;
    const result = translateHost(this.#model, hostname);
    outputs.set(`host ${hostname}`, result?.outputs);
    const ids = nonEmpty(result?.overflow ?? []);
    overflows.set(hostname, ids && { hostname, ids });
    return result !== null || attachments.group(`host ${hostname}`).length > 0;
  }

  #translateBackend(key: string): boolean {
    const external = translateExternal(this.#model, key);
    if (external !== null) {
      this.#model.outputs.set(`backend ${key}`, nonEmpty(external));
      return external.length > 0;
    }
    const result = this.#backends.translate(key, this.#clock.nowMs);
    this.#model.outputs.set(`backend ${key}`, result?.outputs);
    this.#model.problems.set(`backend ${key}`, nonEmpty(result?.problems ?? []));
    return result !== null;
  }

  #buildStatus(id: string): boolean {
    const [kind, key] = splitId(id);
    const object: (KubeObject & { status?: Record<string, unknown> }) | undefined =
      this.#inputsOf(kind).get(key);
    const builder = new StatusBuilder(this.#model, id, this.#clock.timestamp);
    const method = STATUS_METHODS[kind as keyof typeof STATUS_METHODS];
    const built = (object && builder[method](object as never)) ?? null;
    const removal =
      kind === "Ingress"
        ? this.#formerIngresses.update(id, object as Ingress | undefined, {
            isOwn: this.#model.frontends.get(id) !== undefined,
          })
        : null;
    const status = built ?? removal ?? {};
    const isCurrent = Object.entries(status).every(([name, value]) =>
      isSame(value, object?.status?.[name] ?? null),
    );
    const { resourceVersion, generation } = object?.metadata ?? {};
    this.#model.statuses.set(id, isCurrent ? undefined : { resourceVersion, generation, status });
    const problems = [...builder.problems];
    const notes = (object && this.#model.reports.get(id)?.notes) ?? [];
    const faults = problems.map((text) => text.slice(id.length + ": ".length));
    const messages = nonEmpty([...new Set([...faults, ...notes])]);
    this.#model.problems.set(id, nonEmpty(problems));
    this.#model.warnings.set(id, messages && { uid: object?.metadata.uid, messages });
    return object !== undefined;
  }

  #recordOutputs(before: readonly Output[], after: readonly Output[]): void {
    const previous = new Map(before.map((output) => [outputKey(output), output]));
    for (const output of after) {
      const key = outputKey(output);
      if (!isSame(previous.get(key), output)) this.#outputs.set(key, output);
      previous.delete(key);
    }
    for (const key of previous.keys()) this.#outputs.set(key, null);
  }
}

const STATUS_METHODS = {
  GatewayClass: "ofClass",
  Gateway: "ofGateway",
  HTTPRoute: "ofRoute",
  GRPCRoute: "ofRoute",
  Ingress: "ofIngress",
  BackendTLSPolicy: "ofTlsPolicy",
} as const;
