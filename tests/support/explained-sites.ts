/** An edge with sites whose requests end in different ways, for the tests of `patina explain` and its view. */
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { connect } from "node:tls";
import { hashSync } from "bcryptjs";
import { freePorts } from "#cli/demo/ports.ts";
import { createEdgeKeyFile } from "#proxy/certificates/edge-keys.ts";
import { Cluster, type TestHost } from "./cluster-fixture.ts";
import { until } from "./request-fixture.ts";

export interface ExplainedCase {
  readonly title: string;
  readonly url: string;
  /** The result of `ExplainedSites.visit`. */
  readonly real: string;
  /** The outcome's summary, without its first word. */
  readonly result: RegExp;
  /** Text that would describe a step which the request does not take. */
  readonly wrong: RegExp;
}

export const EXPLAINED_CASES: readonly ExplainedCase[] = [
  ...["http://plain.test/", "plain.test"].map((url) => ({
    title: `a site with tls: off, typed as ${url}`,
    url,
    real: "200",
    result: /edge forwards the request to the machine edge:site:plain\.test:/,
    wrong: /HTTPS redirect|certificate/,
  })),
  {
    title: "a site with a password",
    url: "http://locked.test/",
    real: "401",
    result: /edge responds with 401 \(AUTH_REQUIRED\)/,
    wrong: /It receives|forwards/,
  },
  {
    title: "a site that denies the address",
    url: "http://office.test/",
    real: "403",
    result: /edge responds with 403 \(IP_DENIED\)/,
    wrong: /It receives|forwards/,
  },
  {
    title: "HTTP to a site with tls: internal",
    url: "http://nas.lan/",
    real: "301",
    result: /edge responds with 301/,
    // The site's other hostname cannot get a certificate.
    wrong: /It receives|forwards|nas\.office\.org/,
  },
  {
    title: "a site with a password and a redirect rule",
    url: "http://moved.test/",
    real: "401",
    result: /edge responds with 401 \(AUTH_REQUIRED\)/,
    wrong: /with 302|location/,
  },
  {
    title: "HTTPS to a site without a certificate",
    url: "https://bare.test/",
    real: "no handshake",
    result: /TLS handshake fails, because bare\.test has no certificate/,
    wrong: /It receives|forwards/,
  },
];

export class ExplainedSites {
  readonly cluster: Cluster;
  readonly edge: TestHost;
  readonly #httpsPort: number;

  static async start(): Promise<ExplainedSites> {
    const [httpsPort = 0] = await freePorts(1);
    const config = {
      api: { authz: { required: false } },
      sources: { files: { path: "sites" } },
      proxy: { tls: { addr: `127.0.0.1:${httpsPort}` } },
      certificates: { edge_key_file: "edge.key" },
    };
    const sites = new ExplainedSites(
      await Cluster.create([{ name: "edge", kind: "edge", config }]),
      httpsPort,
    );
    const { cluster, edge } = sites;
    const { address: backends } = await cluster.startMachine("app");
    createEdgeKeyFile(join(edge.folder, "edge.key"));
    mkdirSync(join(edge.folder, "sites"));
    const all = SITES.map((site) => ({ backends, ...site }));
    writeFileSync(join(edge.folder, "sites/all.json"), JSON.stringify({ sites: all }));
    await cluster.start("edge");
    for (const { url, real } of EXPLAINED_CASES)
      await until(`${url} gets ${real}`, async () => (await sites.visit(url)) === real);
    return sites;
  }

  constructor(cluster: Cluster, httpsPort: number) {
    this.cluster = cluster;
    this.edge = cluster.host("edge");
    this.#httpsPort = httpsPort;
  }

  /** Returns the status of a real HTTP request. For HTTPS, it returns whether the handshake succeeds. */
  async visit(url: string): Promise<string> {
    const { protocol, hostname } = URL.parse(url) ?? new URL(`http://${url}`);
    if (protocol === "http:") return String((await this.edge.request(hostname)).status);
    const target = { host: "127.0.0.1", port: this.#httpsPort, servername: hostname };
    const socket = connect({ ...target, rejectUnauthorized: false });
    const result = await once(socket, "secureConnect").then(
      () => "handshake",
      () => "no handshake",
    );
    socket.destroy();
    return result;
  }
}

const USERS = { basic_auth: [`ada:${hashSync("hunter2", 4)}`] };
const SITES = [
  { hostnames: "plain.test", tls: "off" },
  { hostnames: "locked.test", ...USERS },
  { hostnames: "office.test", ip_allow: ["10.0.0.0/8"] },
  { hostnames: ["nas.lan", "nas.office.org"], tls: "internal" },
  { hostnames: "moved.test", ...USERS, routes: [{ redirect: { path: "/new" } }] },
  { hostnames: "bare.test" },
];
