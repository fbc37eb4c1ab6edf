/** Test fixture: the objects of a cluster in memory, which approvals read and write without an API. */
import type { Approval } from "#proxy/control/hosts/grants/approval-documents.ts";
import { listRequests } from "#proxy/control/hosts/uplink/agent/request-list.ts";
import type { AppRequests } from "#proxy/control/hosts/uplink/app-requests.ts";
import { readDocumentFile } from "#proxy/control/sources/files/document-file.ts";
import { listWantedApps } from "#proxy/control/sources/restricted/wanted-apps.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import type { AppState, RecordedApp, StoredApp, StoredHostname } from "./app-state.ts";
import { type HostPlan, type HostPlanOptions, planHost } from "./host-plan.ts";
import { listWrites, type Write } from "./plan-writes.ts";

interface RunOptions extends Partial<HostPlanOptions> {
  /** The number of writes after which the command is interrupted. */
  readonly writesMax?: number;
}

export class MemoryCluster {
  readonly apps = new Map<string, StoredApp>();
  readonly hostnames = new Map<string, StoredHostname>();
  /** The apps by host. */
  readonly grants = new Map<string, ReadonlySet<string>>();
  readonly approvals = new Map<string, Approval>();
  readonly machines: { id: string; app: string; node: string }[] = [];

  async approve(requests: AppRequests, options: RunOptions = {}): Promise<HostPlan> {
    const all = { ...DEFAULTS, ...options };
    const planned = await planHost(this, requests, all);
    const writes = listWrites(planned.plans.filter(({ hasWrites }) => hasWrites));
    for (const write of writes.slice(0, options.writesMax)) this.#write(write, all.host);
    return planned;
  }

  /** Changes settings as `patina apps set` does. A null value unsets one. */
  set(app: string, changes: object): void {
    const stored = this.apps.get(app);
    const body = { ...stored, settings: { ...stored?.settings, ...changes } };
    this.#write({ kind: "apps", id: app, body }, "");
  }

  readApp(app: string, requested: Iterable<string>): Promise<AppState> {
    const names = new Set(requested);
    const hostnames = new Map(
      [...this.hostnames].filter(([id, one]) => one.app === app || names.has(id)),
    );
    const others = [...hostnames.values()].filter((one) => one.app !== app);
    return Promise.resolve({
      ...this.#readRecorded(app),
      otherApps: new Map(others.map((one) => [one.app, this.#readRecorded(one.app)])),
      grants: [...this.grants].flatMap(([name, apps]) =>
        apps.has(app) ? { kind: "host" as const, name } : [],
      ),
      machines: this.machines.filter((one) => one.app === app),
      hostnames,
    });
  }

  #readRecorded(app: string): RecordedApp {
    const approvals = [...this.approvals.values()].filter((one) => one.app === app);
    return { app, stored: this.apps.get(app) ?? null, approvals };
  }

  listAllApps() {
    return Promise.resolve([...this.apps].map(([id, one]) => ({ ...one, id })));
  }

  listApps(host: string) {
    const recorded = [...this.approvals.values()].flatMap((one) =>
      one.host === host ? one.app : [],
    );
    return Promise.resolve({ recorded, granted: [...(this.grants.get(host) ?? [])] });
  }

  #write(write: Write, host: string): void {
    if (write.kind === "record") {
      const { app, record } = write;
      if (record === null) this.approvals.delete(`${app}/${host}`);
      else this.approvals.set(`${app}/${host}`, { ...record, app, host });
    } else if ("apps" in write) {
      const before = new Set(this.grants.get(host));
      const apps = before[write.kind === "grant" ? "union" : "difference"](new Set(write.apps));
      if (apps.size === 0) this.grants.delete(host);
      else this.grants.set(host, apps);
    } else if (write.body === null) {
      if (!this[write.kind].delete(write.id)) throw new Error(`${write.id} does not exist`);
    } else if (write.kind === "hostnames") {
      this.hostnames.set(
        write.id,
        JSON.parse(JSON.stringify({ ...write.body, id: write.id })) as StoredHostname,
      );
    } else {
      const { name = "", default_service = null, settings } = write.body as Partial<StoredApp>;
      const { settings: stored, problems } = APP_SETTINGS.read(settings);
      if (problems.length > 0) throw new Error(JSON.stringify(problems));
      this.apps.set(write.id, { name, node: "edge", default_service, settings: stored });
    }
  }
}

/** Returns the requests of a host that has these sites, and that remembers no earlier approval. */
export function requestsOf(sites: readonly object[], only?: string): AppRequests {
  const file = readDocumentFile(
    "sites.json",
    Buffer.from(JSON.stringify({ sites })),
    "json",
    "home",
  );
  if (file.errors.length > 0) throw new Error(file.errors.join("\n"));
  const declarations = file.objects.map(({ declaration, site }) => ({ ...declaration, site }));
  const apps = listWantedApps(new Map([["sites.json", declarations]])).map(({ query, values }) => ({
    app: query.app,
    set: Object.fromEntries([...values].filter(([, value]) => value !== undefined)),
    unset: [...values.keys()].filter((path) => values.get(path) === undefined),
    hostnames: JSON.parse(JSON.stringify(query.hostnames)) as typeof query.hostnames,
    isPending: true,
  }));
  return listRequests([{ apps, reserved: [] }], only);
}

const DEFAULTS: HostPlanOptions = {
  host: "home",
  pool: null,
  defaults: {},
  deletion: "none",
  shouldOverride: false,
  only: undefined,
};
