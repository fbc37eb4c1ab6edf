/** Test fixture: two hosts with real stores, watched directories and containers, which apply random changes. */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { vi } from "vitest";
import type { Prng } from "#base/prng.ts";
import { suspensionRowId } from "#model/rows/suspensions.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { declareWorkload } from "../labels.ts";
import type { Reconciler } from "../reconciler.ts";
import { Host } from "../sites/coordination/site-host-fixture.ts";

type Change = (random: Prng, host: Host, site: string) => unknown;

export class TwoHosts implements AsyncDisposable {
  readonly hosts: readonly Host[];
  /** The domain of the current scenario's sites. */
  #domain = "";
  readonly #docker = new Map<Host, Reconciler>();
  /** The sites in each file, by its path. */
  readonly #files = new Map<string, Map<string, object>>();
  #writes = 0;
  readonly #failures = new DisposableStack();
  #failing: { readonly host: Host; readonly site: string } | null = null;

  private constructor(hosts: readonly Host[]) {
    this.hosts = hosts;
    for (const host of hosts) this.#open(host);
  }

  static async start(): Promise<TwoHosts> {
    const start = async (node: string): Promise<Host> => {
      const fixture = await PublishingFixture.start({ node });
      const { backend } = fixture.base;
      const row = { region: "", kind: "worker", latitude: null, longitude: null, address: "" };
      await backend.put("nodes", { ...row, id: node, actorId: backend.actorId });
      return new Host(fixture, () => "");
    };
    const cluster = new TwoHosts(await Promise.all([start("a"), start("b")]));
    await cluster.settle();
    return cluster;
  }

  /** Starts a scenario, and deletes the files of the previous one. */
  reset(domain: string): void {
    this.#domain = domain;
    for (const path of this.#files.keys()) rmSync(path, { force: true });
    this.#files.clear();
    this.#failing = null;
    for (const { fixture } of this.hosts) fixture.closed.clear();
  }

  /** Applies one random change on one host, and returns its description. */
  async change(random: Prng): Promise<string> {
    const host = pick(random, this.hosts);
    const site = this.#pickSite(random);
    const changes = Object.entries(this.#changes);
    // About half of all changes are edits.
    const [name, change] = pick(random, random.next() < 0.4 ? changes.slice(0, 1) : changes);
    const detail = await change(random, host, site);
    await this.#run(host);
    return `${name} ${site} on ${host.fixture.publisher.nodeId} ${JSON.stringify(detail) ?? ""}`;
  }

  /** Replicates and retries until no host writes, including after its timeouts. */
  async settle(): Promise<void> {
    for (let round = 0, quiet = 0; quiet < 2; round += 1) {
      if (round > ROUNDS_MAX) throw new Error("the hosts keep writing");
      let commits = await this.#replicate();
      for (const host of this.hosts) {
        // Any full pass sees replicated rows, but an incremental one sees them only after a retry. Without this
        // retry, the two would apply those rows and the files that `reset` has deleted in a different order.
        if (round === 0) await host.reconciler.retry();
        await this.#run(host);
        commits += await this.#replicate();
        host.fixture.nowMs += 60_000;
      }
      quiet = commits === 0 ? quiet + 1 : 0;
    }
  }

  /** Returns what each source has published and reports, after one more pass with these options. */
  async describe(options: Parameters<Reconciler["retry"]>[0]): Promise<unknown[]> {
    const parts: unknown[] = [];
    for (const host of this.hosts) {
      const { fixture, directory } = host;
      const clean = (lines: readonly string[]) =>
        lines
          .map((line) => line.replaceAll(directory, ""))
          // These appear after some real time.
          .filter((line) => !/is not ready|is not applied yet/.test(line))
          .toSorted();
      for (const reconciler of [this.#docker.get(host), host.reconciler]) {
        await reconciler?.retry(options);
        parts.push(clean(fixture.currentProblems), clean(fixture.warnings), fixture.objects);
      }
      const claims = [...fixture.publisher.origins].map(([key, { claim }]) =>
        JSON.stringify([key, claim?.source, claim?.unit, claim?.digest, claim?.accessEntries]),
      );
      const dates = readFileSync(`${fixture.base.databasePath}.edit-dates.json`, { flag: "a+" });
      const entries = (JSON.parse(dates.toString() || "[]") as unknown[]).map((one) =>
        JSON.stringify(one),
      );
      parts.push(claims.toSorted(), entries.toSorted(), await fixture.base.store.select(ROWS, []));
      for (const site of SITES)
        parts.push(fixture.holds.findUnread(site + this.#domain) !== undefined);
    }
    return parts;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#failures.dispose();
    for (const { fixture, directory } of this.hosts) {
      await fixture[Symbol.asyncDispose]();
      rmSync(directory, { recursive: true });
    }
  }

  readonly #changes: Record<string, Change> = {
    edit: (random, host, site) => {
      const version = {
        hostnames: [site, ...(random.next() < 0.4 ? [this.#pickAlias(random)] : [])],
        backends: `192.0.2.${pick(random, [1, 1, 2, 3])}:80`,
        ...(random.next() < 0.5 && { ip_allow: `10.${pick(random, [1, 2])}.0.0/16` }),
        ...(random.next() < 0.15 && { paths: { "/api": { backends: "192.0.2.4:80" } } }),
      };
      if (random.next() < 0.1) version.hostnames.reverse();
      return this.#edit(random, host, (sites) => sites.set(site, version));
    },
    delete: (random, host, site) => this.#edit(random, host, (sites) => sites.delete(site)),
    "copy the files": (_, host) => {
      const other = this.hosts[1 - this.hosts.indexOf(host)] as Host;
      for (const name of FILES) {
        const sites = this.#files.get(join(other.directory, name));
        this.#write(join(host.directory, name), new Map(sites));
      }
    },
    "break a file": (random, host) => {
      const path = join(host.directory, pick(random, FILES));
      const sites = [...(this.#files.get(path)?.values() ?? [])];
      const protectedSites = sites.map((one) => ({ ...one, ip_allow: "10.9.0.0/16" }));
      const text = random.next() < 0.5 ? "{" : JSON.stringify({ sites: protectedSites, typo: 1 });
      this.#write(path, this.#files.get(path) ?? new Map(), text);
      return text;
    },
    "patch through the API": async (random, { fixture }, site) => {
      const body =
        random.next() < 0.5 ? { unset: ["ip_allow"] } : { set: { ip_allow: ["10.7.0.0/16"] } };
      return [body, (await fixture.api.json("PATCH", `/v1/apps/${site}`, body)).status];
    },
    "delete through the API": async (_, { fixture }, site) =>
      (await fixture.api.json("DELETE", `/v1/hostnames/${site}`)).status,
    "delete by SQL": async (random, { fixture }, site) => {
      const table = pick(random, ["hostnames", "machines"]);
      await fixture.api.json("POST", "/v1/transactions", [
        `DELETE FROM ${table} WHERE app_id = '${site}'`,
      ]);
      return table;
    },
    "suspend or resume": async (random, { fixture }, site) => {
      const sql =
        random.next() < 0.5
          ? `INSERT OR IGNORE INTO apps (id) VALUES ('${suspensionRowId(site, "a")}')`
          : `DELETE FROM apps WHERE id GLOB '${suspensionRowId("*", "*")}'`;
      await fixture.api.json("POST", "/v1/transactions", [sql]);
      return sql;
    },
    "start or stop a container": async (random, host, site) => {
      const labels = new Map([
        ["app", site],
        ["hostnames", this.#pickAlias(random)],
      ]);
      const node = host.fixture.publisher.nodeId;
      const address = { host: "192.0.2.9", port: 80 };
      const declared = declareWorkload(
        {
          source: "docker",
          machineId: `${node}:docker:${site}`,
          labels,
          state: "started",
          status: "passing",
          address,
        },
        { node, region: "", address: "192.0.2.9" },
      );
      if (!declared.ok) throw new Error(declared.error.join());
      const changed = new Map(random.next() < 0.7 ? [[site, declared.value.declarations]] : []);
      await this.#docker
        .get(host)
        ?.update({ units: [...changed.keys()], changed, problems: [], warnings: [] });
      return changed.size;
    },
    "fail or repair the writes": async (random, host, site) => {
      const before = this.#failing?.host;
      this.#failing = random.next() < 0.6 ? { host, site } : null;
      // The backoff is counted in retries.
      for (let retry = 0; before !== undefined && retry < 16; retry += 1) {
        await before.reconciler.retry();
        await this.#docker.get(before)?.retry();
      }
      return this.#failing !== null;
    },
    restart: async (_, host) => {
      await host.restart();
      this.#open(host);
    },
  };

  #open(host: Host): void {
    const { publisher } = host.fixture;
    const putClaimed = publisher.putClaimed.bind(publisher);
    this.#docker.set(host, host.fixture.reconciler("docker"));
    this.#failures.use(
      vi.spyOn(publisher, "putClaimed").mockImplementation((...args) => {
        const isFailing = this.#failing?.host === host && args[1].id === this.#failing.site;
        return isFailing ? Promise.reject(new Error("the disk is full")) : putClaimed(...args);
      }),
    );
  }

  /** A pass of the file source can start one of the Docker source, which must finish before replication. */
  async #run(host: Host): Promise<void> {
    await host.run();
    await this.#docker.get(host)?.retry();
  }

  #pickSite(random: Prng): string {
    return pick(random, SITES) + this.#domain;
  }

  /** Sites compete for these hostnames. */
  #pickAlias(random: Prng): string {
    return pick(random, ["www", "api", "shop"]) + this.#domain;
  }

  /** A site is usually in the same file, but can move or be defined twice. */
  #edit(random: Prng, { directory }: Host, edit: (sites: Map<string, object>) => unknown): unknown {
    const name = random.next() < 0.7 ? FILES[0] : FILES[1];
    const sites = this.#files.get(join(directory, name)) ?? new Map<string, object>();
    edit(sites);
    this.#write(join(directory, name), sites);
    return [name, ...sites.values()];
  }

  #write(
    path: string,
    sites: Map<string, object>,
    text = JSON.stringify({ sites: [...sites.values()] }),
  ): void {
    this.#files.set(path, sites);
    // Another size gives the file another fingerprint, however coarse the file system's clock is.
    this.#writes += 1;
    writeFileSync(path, text + " ".repeat(this.#writes));
  }

  async #replicate(): Promise<number> {
    let count = 0;
    for (const from of this.hosts) {
      const commits = from.fixture.base.commits.slice(from.sent);
      from.sent += commits.length;
      count += commits.length;
      for (const to of this.hosts.filter((host) => host !== from))
        await to.fixture.base.store.apply(commits.flatMap(({ changesets }) => changesets));
    }
    return count;
  }
}

function pick<Item>(random: Prng, items: readonly Item[]): Item {
  return random.pick(items) as Item;
}

const SITES = ["one", "two", "three", "four"];
const FILES = ["first.json", "second.json"] as const;
const ROUNDS_MAX = 12;
/** The IDs of guards and versions have random parts. */
const ROWS = `
  SELECT id, node_id, name, settings FROM patina_apps WHERE id NOT GLOB 'settings/@[ag]*'
  UNION ALL SELECT hostname, node_id, app_id, '' FROM patina_hostnames
  UNION ALL SELECT id, node_id, app_id, state FROM patina_machines ORDER BY 1, 3`;
