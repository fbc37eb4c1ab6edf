/**
 * Measures the DNS server. For throughput, dnsperf asks a server on one core for the five addresses of
 * each app in turn, so no query hits the cache. For removals, a real edge receives a machine's new
 * state through its API, while this process queries it without a pause.
 */
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { askUdp, outcomeOf, queryOf } from "#proxy/testing/test-dns.ts";
import { startPatina } from "#tests/support/process-fixture.ts";
import { get, until } from "#tests/support/request-fixture.ts";
import { ADMIN_JSON_HEADERS, AUTHZ } from "../support/admin-token.ts";
import { percentile, type Bench, type BenchContext, type Sample } from "../support/measure.ts";
import { has } from "../proxy/installed.ts";
import { LOAD_CORE, PROXY_CORE } from "../proxy/pinning.ts";
import { outputOf, startUntilLine } from "../proxy/programs.ts";
import { appId, MACHINES_PER_APP } from "../table/rows.ts";

/** The addresses of a running edge. */
interface Edge {
  readonly api: string;
  readonly dns: string;
}

const ANSWERS = "DNS answers on one core";
const REMOVAL = "machine down until DNS omits it, p99";

/** Flags, with their defaults: `--machines 1000000 --seconds 5 --removals 200`. */
export const bench: Bench = {
  about: "DNS answers per second with many machines, and how fast a stopped machine is omitted",
  figures: [
    { name: ANSWERS, unit: "/s" },
    { name: REMOVAL, unit: "ms", target: { atMost: 50 } },
  ],
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const rates = await context.steal.measure(() => measureRates(context));
  const removals = Number(context.flags.get("removals") ?? 200);
  context.note(`${removals} removals per run, on an edge with two machines`);
  const edge = await startEdge(context.stack);
  await publish(edge, "127.0.0.1", "started");
  for (let at = 0; ; at += 1) {
    const p99Ms = await context.steal.measure(async () => {
      const times: number[] = [];
      while (times.length < removals) {
        await timeChange(edge, "started");
        times.push(await timeChange(edge, "stopped"));
      }
      return percentile(times, 0.99);
    });
    const rate = rates[at];
    yield { ...(rate !== undefined && { [ANSWERS]: rate }), [REMOVAL]: p99Ms };
  }
}

/** Returns the answers per second of each run. */
async function measureRates(context: BenchContext): Promise<number[]> {
  const { flags, runs, note } = context;
  if (!has("dnsperf", "-h")) {
    note("dnsperf is not installed, so throughput is not measured");
    return [];
  }
  const machines = Number(flags.get("machines") ?? 1_000_000);
  const seconds = Number(flags.get("seconds") ?? 5);
  const apps = Math.floor(machines / MACHINES_PER_APP);
  note(`${machines} machines, AAAA queries with EDNS for ${apps} names, ${seconds} s per run`);
  await using stack = context.stack.use(new AsyncDisposableStack());
  const file = join(stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-dns-"))).path, "names");
  // The stride keeps consecutive queries apart in the table's memory.
  const names = Array.from({ length: apps }, (_, at) => appId((at * STRIDE) % apps));
  writeFileSync(file, names.map((name) => `${name}.internal AAAA\n`).join(""));
  const script = new URL("dns-process.ts", import.meta.url).pathname;
  const command = [process.execPath, script, String(machines)];
  const { line } = await startUntilLine(command, { stack, cores: PROXY_CORE });
  const sample = outcomeOf(await askUdp(line, queryOf(`${names[0]}.internal`, "AAAA")));
  if (!Array.isArray(sample) || sample.length !== MACHINES_PER_APP) {
    throw new Error(`unexpected answer: ${JSON.stringify(sample)}`);
  }
  const { host, port } = splitHostPort(line);
  const measure = async (limit: number): Promise<number> => {
    const args = `-e -s ${host} -p ${port} -l ${limit} -d`.split(" ");
    const text = await outputOf(["dnsperf", ...args, file], { cores: LOAD_CORE });
    if (!/Response codes:\s+NOERROR \d+ \(100\.00%\)\n/.test(text)) throw new Error(text);
    return Number(/Queries per second:\s+([\d.]+)/.exec(text)?.[1]);
  };
  await measure(WARM_UP_SECONDS);
  const rates: number[] = [];
  while (rates.length < runs) rates.push(await measure(seconds));
  return rates;
}

async function startEdge(stack: AsyncDisposableStack): Promise<Edge> {
  const { path } = stack.use(mkdtempDisposableSync(join(tmpdir(), "patina-dns-")));
  const ports = await freePorts(4);
  const [api = "", dns = "", http, metrics = ""] = ports.map((port) => `127.0.0.1:${port}`);
  const file = join(path, "patina.toml");
  const config = {
    db: { path: "patina.db" },
    api: { addr: api, authz: AUTHZ },
    dns: { addr: dns },
    proxy: { http },
    telemetry: { prometheus: { addr: metrics } },
  };
  writeFileSync(file, stringify(config));
  const edge = startPatina(["run", "--config", file]);
  stack.defer(() => edge.end());
  await until("the edge's DNS server is listening", async () => {
    return (await get(splitHostPort(metrics).port, "/metrics")).text.includes("patina_dns_up 1");
  });
  return { api, dns };
}

/** Returns the milliseconds from sending a machine's new state until an answer reflects it. */
async function timeChange(edge: Edge, state: string): Promise<number> {
  const startedMs = performance.now();
  const poll = async (): Promise<number> => {
    while (performance.now() - startedMs < CHANGE_LIMIT_MS) {
      const outcome = outcomeOf(await askUdp(edge.dns, queryOf("shop.internal")));
      const isDone = Array.isArray(outcome) && outcome.includes(FLAPPING) === (state === "started");
      if (isDone) return performance.now() - startedMs;
    }
    throw new Error(`DNS did not show the machine as ${state}`);
  };
  const [, tookMs] = await Promise.all([publish(edge, FLAPPING, state), poll()]);
  return tookMs;
}

async function publish(edge: Edge, ip: string, state: string): Promise<void> {
  const services = [{ name: "web", address: `${ip}:3000` }];
  const response = await fetch(`http://${edge.api}/v1/machines/m-${ip.replaceAll(".", "-")}`, {
    method: "PUT",
    headers: ADMIN_JSON_HEADERS,
    body: JSON.stringify({ app: "shop", state, services }),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`the machine was not published: ${text}`);
}

const FLAPPING = "127.0.0.2";
const STRIDE = 7_919;
const WARM_UP_SECONDS = 2;
const CHANGE_LIMIT_MS = 10_000;
