/**
 * Tests the operator's steps for migrating from one cluster that spans two regions to a cluster per
 * region plus a global cluster of edges, and back. Requests run throughout, and none may fail.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { stringify } from "smol-toml";
import { afterAll, beforeAll, expect, test } from "vitest";
import { errorText } from "#base/errors.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { send, until } from "../../support/request-fixture.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

const REGIONS = ["ams", "nrt"] as const;
type Region = (typeof REGIONS)[number];

let cluster: Cluster;
let streams: readonly Requests[] = [];
/** API port of the first edge's global replica. */
let globalApi = 0;
/** The `[global]` config section of each region's edge. */
const globalByRegion = new Map<Region, Record<string, unknown>>();
/** Path of the file with all documents that each worker host publishes. */
const truthByHost = new Map<string, string>();

beforeAll(async () => {
  if (!IS_FULL) return;
  const ports = await freePorts(REGIONS.length * 3);
  globalApi = ports[1] ?? 0;
  const addresses = ports.map((port) => `127.0.0.1:${port}`);
  const client = { cert_file: "client.pem", key_file: "client.key" };
  const tls = { cert_file: "server.pem", key_file: "server.key", ca_file: "ca.pem", client };
  for (const [at, region] of REGIONS.entries()) {
    const [gossip, api, gateway] = addresses.slice(at * 3, at * 3 + 3);
    globalByRegion.set(region, {
      db: { path: "./global.db" },
      gossip: { addr: gossip, bootstrap: [addresses[0]], preset: "lan", tls },
      api: { addr: api },
      gateway: { addr: gateway },
    });
  }
  cluster = await Cluster.create(
    REGIONS.flatMap((region) => {
      const config = { replica: { region } };
      const proxy = { threads: 2 };
      const bootstrap = region === REGIONS[0] ? [] : [`worker-${REGIONS[0]}`];
      return [
        { name: `worker-${region}`, kind: "worker" as const, bootstrap, config },
        {
          name: `edge-${region}`,
          kind: "edge" as const,
          bootstrap: [`worker-${region}`],
          config: { ...config, proxy },
        },
      ];
    }),
  );
  await cluster.start(...REGIONS.flatMap((region) => [`worker-${region}`, `edge-${region}`]));
  for (const region of REGIONS) {
    const machine = await cluster.startMachine(region);
    const host = worker(region);
    await host.publish(`${region}.test`, machine);
    const truth = {
      apps: [{ id: region, name: region }],
      hostnames: [{ id: `${region}.test`, app: region }],
      machines: [{ id: region, ...(machine.document(region) as object) }],
    };
    truthByHost.set(nameOf(host), join(host.folder, "truth.json"));
    writeFileSync(join(host.folder, "truth.json"), JSON.stringify(truth));
  }
  for (const one of REGIONS)
    for (const other of REGIONS) await edge(one).routes(`${other}.test`, other);
  streams = REGIONS.flatMap((region) => REGIONS.map((app) => new Requests(edge(region), app)));
});

afterAll(async () => {
  await Promise.all(streams.map((one) => one.stop()));
  if (IS_FULL) await cluster.close();
});

test.runIf(IS_FULL)("an upgrade adds the [global] section to each edge", async () => {
  for (const region of REGIONS) {
    const config = edge(region).config([worker(region).gossip]);
    writeFileSync(
      edge(region).configFile,
      stringify({ ...config, global: globalByRegion.get(region) }),
    );
    await patina(edge(region), "upgrade");
    await allAnswered();
  }
  await until("each region has a gateway", async () => {
    const listed = await patina(edge("ams"), "regions", "--json");
    return (
      (JSON.parse(listed) as { gateways: number }[]).map(({ gateways }) => gateways).join() ===
      "1,1"
    );
  });
  await allAnswered();
});

test.runIf(IS_FULL)("each region moves to its own cluster ID, host by host", async () => {
  for (const [at, region] of REGIONS.entries()) {
    for (const host of [worker(region), edge(region)]) {
      await patina(host, "cluster", "set-id", String(at + 1), "--yes");
      await allAnswered();
    }
  }
});

test.runIf(IS_FULL)(
  "the global cluster assigns each hostname and app to the region that publishes it",
  async () => {
    for (const region of REGIONS) {
      const statements = [
        [
          "UPDATE hostnames SET node_id = ? WHERE hostname = ?",
          [`region/${region}`, `${region}.test`],
        ],
        ["UPDATE apps SET node_id = ? WHERE id = ?", [`region/${region}`, region]],
      ];
      const options = {
        method: "POST",
        headers: edge(REGIONS[0]).authorization,
        body: JSON.stringify(statements),
      };
      expect(await send(globalApi, "/v1/transactions", options)).toMatchObject({ status: 200 });
    }
    await allAnswered();
  },
);

test.runIf(IS_FULL)(
  "each region deletes the other region's rows and reaches those machines through the gateway",
  async () => {
    for (const region of REGIONS) {
      const others = REGIONS.filter((other) => other !== region);
      const names = others.flatMap((other) => [worker(other), edge(other)]).map(nameOf);
      const list = names.map((name) => `'${name}'`).join(", ");
      const tables = ["checks", "services", "machines", "hostnames", "apps"];
      const statements = [
        ...tables.map((table) => `DELETE FROM ${table} WHERE node_id IN (${list})`),
        `DELETE FROM nodes WHERE id IN (${list})`,
      ];
      const { status } = await worker(region).api("POST", "/v1/transactions", statements);
      expect(status).toBe(200);
      await until(
        "only the region's own machine remains",
        async () => (await machinesOf(edge(region))) === region,
      );
      await allAnswered();
    }
    // The deletions must not have reached the other region's cluster.
    for (const region of REGIONS) expect(await machinesOf(worker(region))).toBe(region);
  },
);

test.runIf(IS_FULL)(
  "reverting: all hosts rebuild into one cluster, worker hosts first",
  async () => {
    for (const host of [...REGIONS.map(worker), ...REGIONS.map(edge)]) {
      const truth = truthByHost.get(nameOf(host));
      const from = truth === undefined ? [] : ["--from", truth];
      await patina(host, "rebuild", "3", "--yes", ...from);
      await allAnswered();
      if (host !== worker("nrt")) continue;
      for (const region of REGIONS) {
        await until(
          "the worker host has both machines",
          async () => (await machinesOf(worker(region))) === "ams,nrt",
        );
      }
    }
    for (const region of REGIONS) {
      await edge(region).logged("rebuild-done");
      await until(
        "the edge has both machines",
        async () => (await machinesOf(edge(region))) === "ams,nrt",
      );
    }
    await allAnswered();
  },
);

test.runIf(IS_FULL)(
  "reverting: an upgrade removes the [global] section from each edge",
  async () => {
    for (const region of REGIONS) {
      writeFileSync(
        edge(region).configFile,
        stringify(edge(region).config([worker(region).gossip])),
      );
      await patina(edge(region), "upgrade");
      await allAnswered();
    }
    // A machine published in one region replicates to the other region's edge again.
    await worker("ams").publish("late.test", await cluster.startMachine("late"));
    await edge("nrt").routes("late.test", "late");
    await allAnswered();
    const ends = await Promise.all(streams.map((one) => one.stop()));
    expect(ends).toEqual(streams.map(({ sent }) => ({ answered: sent, failures: [] })));
  },
);

/** Returns the comma-separated IDs of the machines in a host's database. */
async function machinesOf(host: TestHost): Promise<string> {
  const query = "SELECT group_concat(id ORDER BY id) FROM machines";
  const { text } = await host.api("POST", "/v1/queries", query);
  return /"row":\[1,\["([^"]*)"\]\]/.exec(text)?.[1] ?? "";
}

function nameOf(host: TestHost): string {
  return host.options.name;
}

function edge(region: Region): TestHost {
  return cluster.host(`edge-${region}`);
}

function worker(region: Region): TestHost {
  return cluster.host(`worker-${region}`);
}

/** Runs a command with a host's config, expects success and returns its stdout. */
async function patina(host: TestHost, ...words: readonly string[]): Promise<string> {
  const { configFile } = host;
  const { code, stdout, stderr } = await callPatina([...words, "--config", configFile]);
  const said = code === 0 ? "" : `${stderr}\n${host.tail()}`;
  expect({ code, said }).toEqual({ code: 0, said: "" });
  return stdout;
}

/** Asserts that every request stream is making progress and has had no failure. */
async function allAnswered(): Promise<void> {
  await Promise.all(streams.map((one) => one.flow()));
  expect(streams.flatMap(({ failures }) => failures)).toEqual([]);
}

/**
 * A client that continuously requests one region's app from an edge, on a new connection each time.
 */
class Requests {
  sent = 0;
  readonly failures: string[] = [];
  readonly #edge: TestHost;
  readonly #app: Region;
  readonly #running: Promise<void>;
  #answered = 0;
  #isStopped = false;

  constructor(target: TestHost, app: Region) {
    this.#edge = target;
    this.#app = app;
    this.#running = this.#run();
  }

  /** Waits until 20 more requests have finished. */
  async flow(): Promise<void> {
    const goal = this.sent + 20;
    await until(
      "20 more requests have finished",
      () => this.#answered + this.failures.length >= goal,
    );
  }

  /** Stops sending and returns the outcome of all requests. */
  async stop(): Promise<{ readonly answered: number; readonly failures: readonly string[] }> {
    this.#isStopped = true;
    await this.#running;
    return { answered: this.#answered, failures: this.failures };
  }

  async #run(): Promise<void> {
    const hostname = `${this.#app}.test`;
    const what = `${hostname} at ${nameOf(this.#edge)}`;
    while (!this.#isStopped) {
      this.sent += 1;
      try {
        const { status, text, headers } = await this.#edge.request(hostname);
        if (status === 200 && text === this.#app) this.#answered += 1;
        else this.failures.push(`${what}: ${status} ${String(headers["patina-error"])}`);
      } catch (error) {
        this.failures.push(`${what}: ${errorText(error)}`);
      }
      await setTimeout(PAUSE_MS);
    }
  }
}

/** Pause between requests, which leaves CPU time for the hosts. */
const PAUSE_MS = 10;
