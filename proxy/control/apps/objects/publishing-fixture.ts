/** Test fixture: a publisher on a real store, behind a real API, with DNS answers that tests set. */
import { createLogger } from "#base/logger.ts";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import type { StoredObject } from "#replica/store/write/objects.ts";
import { LoopbackNames } from "./loopback-names.ts";
import { NameResolver } from "./name-resolver.ts";
import { Publisher } from "./publisher.ts";
import { AppHolds } from "../../sources/app-holds.ts";
import { EditDates } from "../../sources/files/edit-dates.ts";
import { UnappliedRules } from "../../sources/files/unapplied-rules.ts";
import { Reconciler } from "../../sources/reconciler.ts";
import { MemberApps, type MemberAppsOptions } from "../../sources/restricted/member-apps.ts";
import { SharedSites } from "../../sources/sites/coordination/shared-sites.ts";
import { createRestrictedPolicies, createSourcePolicies } from "../../sources/source-policies.ts";
import { restrictToMachines } from "./restricted-backend.ts";
import type { Uplink } from "../../hosts/uplink/agent/uplink.ts";
import type { DeclaredKind, SourceName } from "../../sources/source-update.ts";

export class PublishingFixture implements AsyncDisposable {
  /** DNS answers by name. Other names fail to resolve. */
  readonly dns = new Map<string, readonly string[] | Promise<readonly string[]>>();
  readonly logged: { event: string; msg: string }[] = [];
  /** The names of the hosts that have expired. */
  readonly expired = new Set<string>();
  /** The addresses that accept no connection. */
  readonly closed = new Set<string>();
  readonly base: ApiFixture;
  /** The warnings after the last pass of any source. */
  warnings: readonly string[] = [];
  /** The problems after the last pass of any source. */
  currentProblems: readonly string[] = [];
  /** Number of declared objects after the last pass of any source. */
  objects = 0;
  /** Number of times that a source has requested a retry. */
  retryRequests = 0;
  /** Whether the owner rule protects the objects of all other hosts. */
  protectsOwners = false;
  /** The names of the settings in the edges' `proxy.app_defaults`. */
  edgeDefaults: readonly string[] = [];
  /** The state of the replica and the clock, as the coordination of sites sees them. */
  isCurrent = true;
  nowMs = 0;
  publisher!: Publisher;
  api!: ApiFixture;
  holds!: AppHolds;
  readonly conditions = new ConditionsFixture();
  readonly #log = createLogger({
    conditions: this.conditions.log.conditions,
    level: "info",
    nowMs: () => 0,
    write: (line) => void this.logged.push(JSON.parse(line) as { event: string; msg: string }),
  });
  readonly #reconcilers: Reconciler[] = [];
  /** Number of origins written, which together with `base.commits` covers all writes. */
  #originWrites = 0;

  readonly #isRestrictedHost: boolean;

  readonly #node: string;

  private constructor(base: ApiFixture, isRestrictedHost: boolean, node: string) {
    this.#node = node;
    this.#isRestrictedHost = isRestrictedHost;
    this.base = base;
  }

  static async start({ isRestrictedHost = false, node = "here" } = {}): Promise<PublishingFixture> {
    const base = await ApiFixture.start({ node, isProtectedOwner: () => fixture.protectsOwners });
    const fixture: PublishingFixture = new PublishingFixture(base, isRestrictedHost, node);
    await fixture.#open();
    return fixture;
  }

  /** Number of writes to the database so far, replicated or not. */
  get writes(): number {
    return this.base.commits.length + this.#originWrites;
  }

  /** The messages of all `source-problem` events so far. */
  get problems(): string[] {
    return this.logged.filter(({ event }) => event === "source-problem").map(({ msg }) => msg);
  }

  /** Replaces the publisher, as a restart of the process does. The database stays. */
  async restart(): Promise<void> {
    await this.#close();
    await this.#open();
  }

  /** A restricted host needs `member`. */
  reconciler(
    source: SourceName,
    member?: Pick<MemberAppsOptions, "queries" | "stateFolder">,
  ): Reconciler {
    const apps =
      member &&
      new MemberApps({
        ...member,
        source,
        node: this.#node,
        holds: this.holds,
        nowMs: () => this.nowMs,
        onChange: () => void reconciler.retry(),
      });
    const probe = ({ address }: { address: string | null }) =>
      Promise.resolve(this.closed.has(address ?? "") ? "refused" : null);
    const sites = this.#isRestrictedHost
      ? undefined
      : new SharedSites({
          publisher: this.publisher,
          store: this.base.store,
          isCurrent: () => this.isCurrent,
          nowMs: () => this.nowMs,
          log: this.#log,
        });
    const unapplied =
      sites && source === "files"
        ? new UnappliedRules({
            publisher: this.publisher,
            store: this.base.store,
            holds: this.holds,
            path: `${this.base.databasePath}.accepted-rules.json`,
            isCurrent: () => this.isCurrent,
            nowMs: () => this.nowMs,
          })
        : undefined;
    const dates = new EditDates({
      publisher: this.publisher,
      store: this.base.store,
      path: `${this.base.databasePath}.edit-dates.json`,
      isCurrent: () => this.isCurrent,
    });
    const reconciler: Reconciler = new Reconciler({
      source,
      policies: apps
        ? createRestrictedPolicies(this.publisher, apps)
        : createSourcePolicies(this.publisher, this.holds, { sites, dates, unapplied }),
      publisher: this.publisher,
      store: this.base.store,
      holds: this.holds,
      isRestrictedHost: this.#isRestrictedHost,
      probes: { checkPort: probe, tryCheck: (_app, service) => probe(service) },
      onPending: () => void (this.retryRequests += 1),
      onPass: ({ objects, warnings, problems }) => {
        this.objects = objects;
        this.warnings = warnings;
        this.currentProblems = problems;
      },
      log: this.#log,
    });
    this.#reconcilers.push(reconciler);
    return reconciler;
  }

  async ids(kind: DeclaredKind = "machines"): Promise<string[]> {
    return (await this.base.backend.list(kind, { after: "", limit: 20_000 })).map(({ id }) => id);
  }

  /** Changes the replicated rows directly, as a merge of another host's write does. */
  async merge(sql: string): Promise<void> {
    await this.base.store.transact([{ sql, params: [] }], BigInt(Date.now()) << 22n);
  }

  /** Returns a machine as it is replicated. */
  machine(id: string): Promise<StoredObject<"machines"> | null> {
    return this.base.backend.get("machines", id);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#close();
    await this.base.stop();
  }

  async #open(): Promise<void> {
    const { store, backend, commits } = this.base;
    const resolver = new NameResolver({
      lookup: async (host) => (await this.dns.get(host)) ?? Promise.reject(new Error("ENOTFOUND")),
      cacheMs: 600_000,
      isMachineHost: (ip) => !ip.startsWith("203."),
    });
    const hasExpired = (name: string): boolean => this.expired.has(name);
    this.publisher = await Publisher.open({
      backend: this.#isRestrictedHost ? restrictToMachines(backend, {} as Uplink) : backend,
      store: {
        readOrigins: () => store.readOrigins(),
        select: (...query) => store.select(...query),
        saveOrigin: (origin) => {
          this.#originWrites += 1;
          return store.saveOrigin(origin);
        },
      },
      write: async (statements) => {
        const { commit } = await store.transact(statements, BigInt(Date.now()) << 22n);
        if (commit) commits.push(commit);
      },
      nodeId: this.#node,
      expiredHosts: { hasExpired, isTurnToSucceed: hasExpired },
      hasEdgeDefault: (names) =>
        Promise.resolve(names.some((name) => this.edgeDefaults.includes(name))),
      resolver,
      loopbackNames: await LoopbackNames.open(`${this.base.databasePath}.loopback-names`),
      log: this.#log,
    });
    this.holds = new AppHolds(this.publisher.backend, {
      isRestrictedHost: this.#isRestrictedHost,
    });
    this.api = await this.base.startSibling({
      server: {
        backend: this.publisher.backend,
        hasDefaultAuth: () => this.publisher.hasDefaultAuth(),
      },
    });
  }

  async #close(): Promise<void> {
    await Promise.all(this.#reconcilers.splice(0).map((reconciler) => reconciler.stop()));
    await this.api.stop();
  }
}
