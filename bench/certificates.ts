/**
 * `npm run bench -- certificates [--certificates 100000] [--edges 10] [--seconds 5]`: the cost of
 * stored certificates.
 *
 * Two edges are compared, one with a single stored certificate and one with many. Each is restarted
 * after its database was filled, and runs on one core. Clients of the second request a different name
 * each time, so every handshake is a cache miss. Node's TLS client is slower than the edge, so the goal
 * applies to handshakes per second of the edge's CPU time, which includes all of its threads.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { connect } from "node:tls";
import { freePorts } from "#cli/demo/ports.ts";
import { createEdgeKeyFile, type EdgeKey } from "#proxy/certificates/edge-keys.ts";
import { printRecord } from "#proxy/certificates/records.ts";
import { seal } from "#proxy/certificates/sealed-key.ts";
import { makeCustomCertificate } from "#proxy/testing/custom-certificates.ts";
import { CLIENT_CONTEXT } from "./support/handshake.ts";
import { LocalCluster, type Host, type HostSpec } from "./support/local-cluster.ts";
import type { Bench, BenchContext, Sample } from "./support/measure.ts";
import { cpuTimeMs, residentMemory } from "./support/process-figures.ts";

const BATCH_ROWS = 500;
const CLIENTS = 8;
const RENEWALS = 5;
const SERVE_LIMIT_MS = 30_000;

export const bench: Bench = {
  about:
    "handshakes and memory with 100,000 stored certificates, and time until ten edges serve one",
  defaultRuns: 3,
  canRepeatRuns: true,
  figures: [
    { name: "handshakes per CPU second, many / one", unit: "", target: { atLeast: 0.8 } },
    { name: "handshakes per second, many / one", unit: "" },
    { name: "CPU per handshake, one certificate", unit: "us" },
    { name: "CPU per handshake, many certificates", unit: "us" },
    { name: "extra resident memory", unit: "MiB", target: { atMost: 64 } },
    { name: "slowest renewal until the last edge serves it", unit: "ms", target: { atMost: 500 } },
  ],
  async *run(context): AsyncIterable<Sample> {
    const numberOf = (flag: string, preset: number) => Number(context.flags.get(flag) ?? preset);
    const [count, seconds] = [numberOf("certificates", 100_000), numberOf("seconds", 5)];
    const platform = await Platform.create(context);
    const one = await platform.startFilled("one", 1);
    const many = await platform.startFilled("many", count);
    let next = 0;
    const measure = async () => ({
      one: await measureHandshakes(one, seconds, () => nameOf(0)),
      // A prime step visits the names in an order that the page cache does not favour.
      many: await measureHandshakes(many, seconds, () => nameOf((next += 7_919) % count)),
    });
    context.progress("warming up");
    await measure();
    for (;;) {
      const result = await measure();
      const memoryOf = ({ host }: Edge): number => residentMemory(host.pid).nowMiB;
      const extraMiB = memoryOf(many) - memoryOf(one);
      context.progress(`measured ${JSON.stringify({ ...result, extraMiB })}`);
      yield {
        "handshakes per CPU second, many / one": result.one.cpuUs / result.many.cpuUs,
        "handshakes per second, many / one": result.many.perSecond / result.one.perSecond,
        "CPU per handshake, one certificate": result.one.cpuUs,
        "CPU per handshake, many certificates": result.many.cpuUs,
        "extra resident memory": extraMiB,
        "slowest renewal until the last edge serves it": await platform.measureRenewal(
          numberOf("edges", 10),
        ),
      };
    }
  },
};

interface Edge {
  readonly host: Host;
  readonly port: number;
}

class Platform {
  readonly #context: BenchContext;
  readonly #cluster: LocalCluster;
  readonly #keyFile: string;
  readonly #edgeKey: EdgeKey;

  static async create(context: BenchContext): Promise<Platform> {
    return new Platform(context, await LocalCluster.create(context));
  }

  constructor(context: BenchContext, cluster: LocalCluster) {
    this.#context = context;
    this.#cluster = cluster;
    this.#keyFile = join(cluster.folder, "edge.key");
    this.#edgeKey = createEdgeKeyFile(this.#keyFile);
  }

  /**
   * Starts an edge with `count` certificates. Issuing them would take minutes, so they are copies of
   * one with another name and a separately sealed key. Their signatures are wrong, which costs the same.
   */
  async startFilled(name: string, count: number): Promise<Edge> {
    this.#context.progress(`storing ${count} certificates`);
    const { host } = await this.#start({ name });
    const issuer = await makeCustomCertificate({ subject: "CN=Intermediate", hasIssuerUrl: true });
    const leaf = await makeCustomCertificate({ subject: "CN=leaf", issuer, names: [nameOf(0)] });
    const der = new X509Certificate(leaf.pem).raw;
    const nameAt = der.indexOf(nameOf(0));
    const key = createPrivateKey(leaf.keyPem).export({ type: "pkcs8", format: "der" });
    const insert = "INSERT INTO patina_certificates VALUES (?, ?, ?)";
    const certificates = [new X509Certificate(issuer.pem).raw.toString("base64")];
    await host.post("transactions", [
      [insert, ["issuer", "chain", printRecord(0, { certificates })]],
    ]);
    const validity = { notBeforeMs: Date.now(), notAfterMs: Date.now() + 86_400_000 };
    for (let first = 0; first < count; first += BATCH_ROWS) {
      const rows = Array.from({ length: Math.min(BATCH_ROWS, count - first) }, (_, offset) => {
        const hostname = nameOf(first + offset);
        der.write(hostname, nameAt);
        const sealed = seal(key, hostname, this.#edgeKey);
        const content = { leaf: der.toString("base64"), chain: "issuer", key: sealed, ...validity };
        return [insert, [hostname, "uploaded", printRecord(Date.now(), content)]];
      });
      await host.post("transactions", rows);
    }
    await host.stop();
    return await this.#start({ name, after: host, launcher: ["taskset", "-c", "0"] });
  }

  /** Returns the longest time from uploading a certificate on one edge until all edges serve it. */
  async measureRenewal(count: number): Promise<number> {
    const first = await this.#start({ name: "edge-0" });
    const others = Array.from({ length: count - 1 }, (_, index) =>
      this.#start({ name: `edge-${index + 1}`, bootstrap: [first.host] }),
    );
    const edges = [first, ...(await Promise.all(others))];
    const times: number[] = [];
    for (let round = 0; round <= RENEWALS; round++) {
      const label = `round-${round}`;
      const leaf = await makeCustomCertificate({ subject: `CN=${label}`, names: ["a.test"] });
      const startMs = performance.now();
      await first.host.put("certificates/a.test", { certificate: leaf.pem, key: leaf.keyPem });
      for (const { port } of edges) {
        // Before the first round arrives, an edge rejects the name.
        while ((await handshake(port, "a.test").catch(() => null)) !== label) {
          if (performance.now() - startMs > SERVE_LIMIT_MS)
            throw new Error(`${label} did not arrive`);
        }
      }
      // The first round includes the time that the cluster needs to form.
      if (round > 0) times.push(performance.now() - startMs);
    }
    await Promise.all(edges.map(({ host }) => host.stop()));
    return Math.max(...times);
  }

  async #start(spec: Pick<HostSpec, "name"> & Partial<HostSpec>): Promise<Edge> {
    const [port = 0] = await freePorts(1);
    const config = {
      certificates: { edge_key_file: this.#keyFile },
      proxy: { tls: { addr: `127.0.0.1:${port}` } },
    };
    const host = await this.#cluster.start({
      kind: "edge",
      isBare: true,
      bootstrap: [],
      config,
      ...spec,
    });
    await host.ready();
    return { host, port };
  }
}

async function measureHandshakes(
  { host, port }: Edge,
  seconds: number,
  nextName: () => string,
): Promise<{ perSecond: number; cpuUs: number }> {
  const startMs = performance.now();
  const cpuBeforeMs = cpuTimeMs(host.pid);
  let count = 0;
  const client = async (): Promise<void> => {
    for (; performance.now() - startMs < seconds * 1000; count++) await handshake(port, nextName());
  };
  await Promise.all(Array.from({ length: CLIENTS }, client));
  const cpuUs = ((cpuTimeMs(host.pid) - cpuBeforeMs) * 1000) / count;
  return { perSecond: (count * 1000) / (performance.now() - startMs), cpuUs };
}

/** Completes a full handshake, up to the server's ticket, and returns the certificate's common name. */
async function handshake(port: number, servername: string): Promise<string | undefined> {
  const options = { servername, secureContext: CLIENT_CONTEXT, rejectUnauthorized: false };
  const socket = connect({ host: "127.0.0.1", port, ...options });
  try {
    await once(socket, "session");
    return socket.getPeerX509Certificate()?.subject.replace("CN=", "");
  } finally {
    socket.destroy();
  }
}

function nameOf(index: number): string {
  return `site-${String(index).padStart(7, "0")}.test`;
}
