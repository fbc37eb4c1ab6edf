/** The operator's definitions of all apps: each host's copy, its backends, and how they are published. */
import { hashSync } from "bcryptjs";
import { Backend, CHECK_PATH } from "./backend.ts";
import type { Cluster } from "./cluster.ts";
import { type Access, type Rule, type Visitor, VISITORS } from "./history.ts";
import type { Host } from "./host.ts";
import type { Journal } from "./journal.ts";
import {
  ALIAS,
  APP_NAMES,
  APPS,
  type AppName,
  EDGES,
  type HostName,
  hostnameOf,
  HOSTS,
  INITIAL_HOSTS,
  initialRuleOf,
  OUTBOUND_ONLY_HOST,
  TCP_APP,
  WILDCARD,
} from "./layout.ts";
import type { Version } from "./steps.ts";
import { PASSWORD } from "./visit.ts";

/** One host's definition of an app. The copies of a site diverge, because a step edits only one. */
export interface Copy {
  readonly app: AppName;
  readonly host: HostName;
  backends: Backend[];
  rule: Rule | null;
  hasAlias: boolean;
  /** The value of a response header, which stands for any setting that is not an access rule. */
  revision: number;
  /** The ID of the machine, if the app is published through the API. */
  machineId: string;
}

/** The setting in which each kind of rule is stored. */
export const RULE_SETTINGS = {
  password: "basic_auth",
  allow: "ip_allow",
  block: "routes",
} as const;

export class Apps implements Disposable {
  readonly #cluster: Cluster;
  readonly #journal: Journal;
  readonly #backends: Backend[] = [];
  #copies: Copy[] = [];
  /** The host of a deleted copy can still take part in its app's changes. */
  readonly #deletedCopies: Copy[] = [];

  constructor(cluster: Cluster, journal: Journal) {
    this.#cluster = cluster;
    this.#journal = journal;
  }

  /** Starts and publishes the apps of the layout. */
  async publishAll(): Promise<void> {
    for (const app of APP_NAMES) {
      this.recordRule(app, initialRuleOf(app));
      for (const host of APPS[app].hosts) {
        const copy = this.#find(app, host) ?? this.addCopy(app, host, initialRuleOf(app));
        copy.backends.push(await this.startBackend(copy));
      }
      this.recordOwner(hostnameOf(app), app);
      this.recordPlacement(app);
    }
    this.copy(ALIAS.apps[0], ALIAS.host).hasAlias = true;
    this.recordOwner(ALIAS.hostname, ALIAS.apps[0]);
    for (const host of INITIAL_HOSTS) {
      this.writeSites(host);
      await this.publishMachines(host);
    }
    // The rows of one app come from several hosts, so a new edge can receive them in any order.
    const { api } = this.#cluster.signer;
    for (const app of ["photos", "queue"] as const)
      await api.put(`/v1/hostnames/${hostnameOf(app)}`, { app, tls: "off" });
    await api.put(`/v1/hostnames/${hostnameOf(TCP_APP)}`, { app: TCP_APP, service: "web" });
    const worker = this.#cluster.host("worker-1");
    await worker.api.put(`/v1/hostnames/${hostnameOf("admin")}`, { app: "admin", tls: "off" });
    // This app gets its password after its routes, whereas `wiki` has always had one.
    await api.put("/v1/apps/admin", {
      settings: settingsOf(initialRuleOf("admin"), this.#cluster.visitorIps),
    });
  }

  copy(app: AppName, host: HostName): Copy {
    const copy = this.#find(app, host);
    if (copy === undefined) throw new Error(`${host} has no copy of ${app}`);
    return copy;
  }

  copiesOf(app: AppName): Copy[] {
    return this.#copies.filter((copy) => copy.app === app);
  }

  /** Adds a copy without backends. */
  addCopy(app: AppName, host: HostName, rule: Rule | null): Copy {
    const settings = { rule, hasAlias: false, revision: 0 };
    const copy = { app, host, backends: [], machineId: `${app}-${host}`, ...settings };
    this.#copies.push(copy);
    return copy;
  }

  removeCopy(copy: Copy): void {
    this.#copies = this.#copies.filter((other) => other !== copy);
    this.#deletedCopies.push(copy);
  }

  /** Starts a backend on the copy's host, at a new port. */
  async startBackend({ app, host, rule }: Copy, version?: Version): Promise<Backend> {
    // The promise about later backends does not cover blocking routes.
    const privateSinceMs = rule === null || rule.kind === "block" ? null : this.#journal.now();
    const identity = { app, port: FIRST_PORT + this.#backends.length, privateSinceMs };
    const backend = new Backend(identity, this.#cluster.host(host), this.#journal);
    this.#backends.push(backend);
    await backend.start(version);
    return backend;
  }

  /** Restarts the running backends of a host that has been relocated, at its new address. */
  async relocateBackends(from: Host): Promise<void> {
    for (const backend of this.#runningOn(from)) {
      backend.stop();
      backend.host = this.#cluster.host(from.name);
      await backend.start();
    }
  }

  /** Starts the old disk's processes. They belong to no app, so the oracle reports every request that reaches one. */
  async startDecoys(oldDisk: Host): Promise<void> {
    for (const { identity } of this.#runningOn(this.#cluster.host(oldDisk.name))) {
      const decoy = new Backend({ ...identity, app: "old-disk" }, oldDisk, this.#journal);
      this.#backends.push(decoy);
      await decoy.start();
    }
  }

  /** Records the hosts on which the app has a backend, not counting `stopped`. */
  recordPlacement(app: AppName, stopped?: Backend): void {
    const value = this.copiesOf(app)
      .filter(({ backends }) => backends.some((backend) => backend !== stopped))
      .map(({ host }) => host);
    this.#journal.change(this.#journal.placements, { key: app, value, hosts: this.#hostsFor(app) });
  }

  recordRule(app: AppName, value: Access): void {
    this.#journal.change(this.#journal.rules, { key: app, value, hosts: this.#hostsFor(app) });
  }

  /** Records that a change of the app `changed` gives a hostname to `app`. */
  recordOwner(hostname: string, app: AppName, changed = app): void {
    const change = { key: hostname, value: app, hosts: this.#hostsFor(changed) };
    this.#journal.change(this.#journal.owners, change);
  }

  /** Writes all sites of a host to one file. */
  writeSites(host: HostName): void {
    const sites = this.#copiesOn(host, "site").map((copy) =>
      siteOf(copy, this.#cluster.visitorIps),
    );
    this.#cluster.host(host).writeSites(sites);
  }

  /** Publishes those machines of a host that no site declares. */
  async publishMachines(host: HostName): Promise<void> {
    for (const { app, machineId, backends } of this.#copiesOn(host, "api")) {
      const protocol = app === TCP_APP ? "tcp" : "http";
      await this.#cluster.host(host).api.put(`/v1/machines/${machineId}`, {
        app,
        state: "started",
        services: [{ name: "web", address: backends[0]!.address, protocol }],
        checks: [{ name: "up", service: "web", type: "http", path: CHECK_PATH }],
      });
    }
  }

  [Symbol.dispose](): void {
    for (const backend of this.#backends) backend.stop();
  }

  #runningOn(host: Host): Backend[] {
    return this.#backends.filter((backend) => backend.host === host && backend.isRunning);
  }

  /** Returns the hosts that a change of the app may need on its way to an edge. */
  #hostsFor(app: AppName): readonly HostName[] {
    const copies = [...this.#copies, ...this.#deletedCopies].filter((copy) => copy.app === app);
    const hosts = copies.map(({ host }) => host);
    // Any member can carry the uplink of the outbound-only host.
    if (hosts.includes(OUTBOUND_ONLY_HOST)) return HOSTS;
    return this.#cluster.hasRegions ? [...hosts, ...EDGES] : hosts;
  }

  #find(app: AppName, host: HostName): Copy | undefined {
    return this.copiesOf(app).find((copy) => copy.host === host);
  }

  #copiesOn(host: HostName, source: "site" | "api"): Copy[] {
    return this.#copies.filter((copy) => copy.host === host && APPS[copy.app].source === source);
  }
}

function siteOf(copy: Copy, visitorIps: Record<Visitor, string>): object {
  const { app, backends, rule, hasAlias, revision } = copy;
  const hostname = app === WILDCARD.app ? WILDCARD.hostname : hostnameOf(app);
  return {
    app,
    hostnames: hasAlias ? [hostname, ALIAS.hostname] : [hostname],
    backends: backends.map(({ address }) => address),
    check: CHECK_PATH,
    // The test uploads the certificate.
    tls: "off",
    ...settingsOf(rule, visitorIps),
    ...(revision > 0 && { response_headers: { "x-revision": String(revision) } }),
  };
}

function settingsOf(rule: Rule | null, visitorIps: Record<Visitor, string>): object {
  if (rule === null) return {};
  if (rule.kind === "password") return { basic_auth: [`${rule.visitor}:${PASSWORD_HASH}`] };
  if (rule.kind === "allow") return { ip_allow: [visitorIps[rule.visitor]] };
  const routes = VISITORS.filter((visitor) => visitor !== rule.visitor).map((visitor) => ({
    match: { path_prefix: `/${visitor}` },
    respond: { status: 451 },
  }));
  return { routes };
}

const FIRST_PORT = 3000;
/** The hash has bcrypt's lowest cost. */
const PASSWORD_HASH = hashSync(PASSWORD, 4);
