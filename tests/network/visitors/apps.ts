/** The operator's definitions of all apps: each host's copy, its backends, and how they are published. */
import { hashSync } from "bcryptjs";
import { Backend, CHECK_PATH } from "./backend.ts";
import type { Cluster } from "./cluster.ts";
import type { Journal } from "./journal.ts";
import {
  ALIAS,
  APP_NAMES,
  APPS,
  type AppName,
  type HostName,
  hostnameOf,
  INITIAL_HOSTS,
  WILDCARD,
} from "./layout.ts";
import type { Version } from "./plan.ts";
import { USER } from "./visit.ts";

/** One host's definition of an app. The copies of a site diverge, because a step edits only one. */
export interface Copy {
  readonly app: AppName;
  readonly host: HostName;
  backends: Backend[];
  hasPassword: boolean;
  hasAlias: boolean;
  /** The value of a response header, which stands for any setting that is not an access rule. */
  revision: number;
  /** The ID of the machine, if the app is published through the API. */
  machineId: string;
}

export class Apps implements Disposable {
  readonly #cluster: Cluster;
  readonly #journal: Journal;
  readonly #backends: Backend[] = [];
  #copies: Copy[] = [];

  constructor(cluster: Cluster, journal: Journal) {
    this.#cluster = cluster;
    this.#journal = journal;
  }

  /** Starts and publishes the apps of the layout. */
  async publishAll(): Promise<void> {
    const journal = this.#journal;
    for (const app of APP_NAMES) {
      for (const host of APPS[app].hosts) {
        const copy = this.#find(app, host) ?? this.addCopy(app, host);
        copy.backends.push(await this.startBackend(copy));
      }
      journal.change(journal.owners, hostnameOf(app), app);
      journal.change(journal.passwords, app, APPS[app].hasPassword);
      this.recordPlacement(app);
    }
    this.copy(ALIAS.apps[0], ALIAS.host).hasAlias = true;
    journal.change(journal.owners, ALIAS.hostname, ALIAS.apps[0]);
    for (const host of INITIAL_HOSTS) {
      this.writeSites(host);
      await this.publishMachines(host);
    }
    // The rows of one app come from several hosts, so a new edge can receive them in any order.
    const { api } = this.#cluster.signer;
    for (const app of ["photos", "queue"] as const)
      await api.put(`/v1/hostnames/${hostnameOf(app)}`, { app, tls: "off" });
    const worker = this.#cluster.host("worker-1");
    await worker.api.put(`/v1/hostnames/${hostnameOf("admin")}`, { app: "admin", tls: "off" });
    // This app gets its password after its routes, whereas `wiki` has always had one.
    await api.put("/v1/apps/admin", { settings: PASSWORD_RULE });
  }

  copy(app: AppName, host: HostName): Copy {
    const copy = this.#find(app, host);
    if (copy === undefined) throw new Error(`${host} has no copy of ${app}`);
    return copy;
  }

  copiesOf(app: AppName): Copy[] {
    return this.#copies.filter((copy) => copy.app === app);
  }

  /** Adds a copy with the app's initial settings, and without backends. */
  addCopy(app: AppName, host: HostName): Copy {
    const settings = { hasPassword: APPS[app].hasPassword, hasAlias: false, revision: 0 };
    const copy = { app, host, backends: [], machineId: `${app}-${host}`, ...settings };
    this.#copies.push(copy);
    return copy;
  }

  removeCopy(copy: Copy): void {
    this.#copies = this.#copies.filter((other) => other !== copy);
  }

  /** Starts a backend on the copy's host, at a new port. */
  async startBackend({ app, host, hasPassword }: Copy, version?: Version): Promise<Backend> {
    const identity = { app, port: FIRST_PORT + this.#backends.length, isPrivate: hasPassword };
    const backend = new Backend(identity, this.#cluster.host(host), this.#journal);
    this.#backends.push(backend);
    await backend.start(version);
    return backend;
  }

  /** Records the hosts on which the app has a backend, not counting `drained`. */
  recordPlacement(app: AppName, drained?: Backend): void {
    const hosts = this.copiesOf(app)
      .filter(({ backends }) => backends.some((backend) => backend !== drained))
      .map(({ host }) => host);
    this.#journal.change(this.#journal.placements, app, hosts);
  }

  /** Writes all sites of a host to one file. */
  writeSites(host: HostName): void {
    this.#cluster.host(host).writeSites(this.#copiesOn(host, "site").map(siteOf));
  }

  /** Publishes those machines of a host that no site declares. */
  async publishMachines(host: HostName): Promise<void> {
    for (const { app, machineId, backends } of this.#copiesOn(host, "api")) {
      await this.#cluster.host(host).api.put(`/v1/machines/${machineId}`, {
        app,
        state: "started",
        services: [{ name: "web", address: backends[0]!.address }],
        checks: [{ name: "up", service: "web", type: "http", path: CHECK_PATH }],
      });
    }
  }

  [Symbol.dispose](): void {
    for (const backend of this.#backends) backend.stop();
  }

  #find(app: AppName, host: HostName): Copy | undefined {
    return this.copiesOf(app).find((copy) => copy.host === host);
  }

  #copiesOn(host: HostName, source: "site" | "api"): Copy[] {
    return this.#copies.filter((copy) => copy.host === host && APPS[copy.app].source === source);
  }
}

function siteOf({ app, backends, hasPassword, hasAlias, revision }: Copy): object {
  const hostname = app === WILDCARD.app ? WILDCARD.hostname : hostnameOf(app);
  return {
    app,
    hostnames: hasAlias ? [hostname, ALIAS.hostname] : [hostname],
    backends: backends.map(({ address }) => address),
    check: CHECK_PATH,
    // The test uploads the certificate.
    tls: "off",
    ...(hasPassword && PASSWORD_RULE),
    ...(revision > 0 && { response_headers: { "x-revision": String(revision) } }),
  };
}

const FIRST_PORT = 3000;
/** The hash has bcrypt's lowest cost. */
const PASSWORD_RULE = { basic_auth: [`${USER.name}:${hashSync(USER.password, 4)}`] };
