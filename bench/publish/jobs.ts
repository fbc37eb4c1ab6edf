/** Lists the benchmarks whose results are published, and the tables that show them. */
import { describeBalance } from "../balance/report.ts";
import { describeWarmUp } from "../capacity/warm-up-figures.ts";
import { QUANTITIES as REPLICATION_QUANTITIES } from "../corrosion/corrosion.ts";
import { describeEveryday } from "../everyday/report.ts";
import { STACK_NAMES } from "../fleet/figures.ts";
import { describePublishedResults, describeResults } from "../fleet/report.ts";
import { describeFootprint } from "../footprint/footprint-table.ts";
import { describeScale } from "../scale/report.ts";
import { compareProxies, describeAllFigures, selectFigures, type Tables } from "./figure-tables.ts";
import { describePutLatency, PLATFORM_TABLES } from "./platform-tables.ts";
import { compareWithNginx, describeOtherProxies } from "./proxy-tables.ts";

export interface Job extends Tables {
  /** Name for `--only`, for the file with the saved result, and for the markers in the documents. */
  readonly id: string;
  /** Arguments of `npm run bench`. */
  readonly args: string;
  /** Time after which the benchmark is stopped and reported as failed. */
  readonly limitMinutes: number;
  /** Programs whose versions are published with the results. */
  readonly rivals?: readonly string[];
  /** Selects the notes that are published with the details. The default is `WARNING_NOTES`. */
  readonly notes?: RegExp | null;
}

/** Matches notes that affect how a result is read. */
export const WARNING_NOTES =
  /skip|not installed|not on PATH|restarted|could not|fail|cannot|handshakes/i;

/** The jobs in the order in which they run. */
export const JOBS: readonly Job[] = [
  {
    id: "everyday",
    args: "everyday",
    limitMinutes: 25,
    rivals: ["haproxy", "caddy"],
    overview: describeEveryday,
  },
  {
    id: "fleet",
    args: `fleet --rival ${STACK_NAMES.join()}`,
    limitMinutes: 110,
    rivals: ["consul", "traefik", "haproxy"],
    overview: describePublishedResults,
    details: (report) => describeResults(report, ["released"]),
  },
  {
    id: "balance",
    args: "balance",
    limitMinutes: 25,
    rivals: ["haproxy", "envoy"],
    overview: () =>
      "![Bar charts of Patina, HAProxy and Envoy during a spike, without a fault, with a slow machine and with a hung machine](balance.svg)",
    details: describeBalance,
  },
  {
    id: "platform",
    args: "platform",
    limitMinutes: 25,
    rivals: ["nginx", "haproxy", "caddy"],
    ...PLATFORM_TABLES,
    notes: null,
  },
  {
    id: "platform-put",
    args: "platform --rival patina-put,haproxy --load recommended --seconds 10",
    limitMinutes: 9,
    rivals: ["haproxy"],
    details: describePutLatency,
    notes: null,
  },
  {
    id: "saturated",
    args: "capacity --seconds 6 --runs 3",
    limitMinutes: 9,
    rivals: ["haproxy"],
    details: describeAllFigures,
  },
  { id: "storm", args: "storm", limitMinutes: 6, details: describeAllFigures },
  ...["takeover", "upgrade"].map((event) => ({
    id: `warm-${event}`,
    args: `warm-up --event ${event}`,
    limitMinutes: 10,
    details: describeWarmUp,
  })),
  {
    id: "change",
    args: "change --runs 3",
    limitMinutes: 4,
    ...selectFigures({
      "last p50": "Time from publishing a machine until three edges route to it, p50",
      "last p99": "Time from publishing a machine until three edges route to it, p99",
    }),
  },
  {
    id: "corrosion",
    args: "corrosion",
    limitMinutes: 9,
    ...compareProxies(REPLICATION_QUANTITIES, { Patina: "Patina", Corrosion: "Corrosion" }),
    notes: /./,
  },
  {
    id: "gossip-cost",
    args: "change-cost --section gossip",
    limitMinutes: 5,
    details: describeAllFigures,
  },
  {
    id: "put-cost",
    args: "change-cost --section put",
    limitMinutes: 5,
    details: describeAllFigures,
  },
  {
    id: "table",
    args: "table --runs 1",
    limitMinutes: 4,
    ...selectFigures(
      {
        "memory of 1,000,000 machines": "Routing table with a million machines",
        "memory after a replacement": "Routing table after the table thread has been replaced",
      },
      {
        "changed rows": "Changed rows applied, with 50,000 machines",
        "pick, 4096 hostnames": "CPU time to pick a machine, among 4,096 hostnames",
      },
    ),
  },
  {
    id: "stall",
    args: "stall --runs 2",
    limitMinutes: 4,
    ...selectFigures({
      "stall to answer": "Time from a hang of the event loop until the next request is served",
      "refused connections": "Refused connections",
    }),
  },
  {
    id: "proxy",
    args:
      "proxy --case tls,h2-one,grpc,tls-fresh,websocket,rules,gzip --rival patina,nginx" +
      " --seconds 1 --runs 3 --latency no",
    limitMinutes: 9,
    rivals: ["nginx"],
    overview: compareWithNginx,
  },
  {
    id: "cache",
    args: "proxy --case cache-1k,cache-100k,cache-100k-tls --rival patina,nginx --seconds 1 --runs 3 --latency no",
    limitMinutes: 5,
    rivals: ["nginx"],
    details: compareWithNginx,
  },
  {
    id: "memory",
    args: "memory --runs 1",
    limitMinutes: 5,
    ...selectFigures({ "all processes": "All processes of an idle edge with 1,000 machines" }),
  },
  { id: "footprint", args: "footprint", limitMinutes: 10, details: describeFootprint },
  {
    id: "new-edge",
    args: "new-edge",
    limitMinutes: 15,
    ...selectFigures(
      {
        machines: "Size of the cluster",
        "join to ready": "From an empty disk to ready",
        "join, CPU": "CPU time of the edge until then",
        "join, resident": "Peak resident memory until then",
        "restart to ready": "Restart without a saved routing table, until ready",
        "restart, resident": "Peak resident memory during that restart",
        database: "Size of the database",
      },
      {
        "join, peer's CPU": "CPU time of the peer during the join",
        "restart, CPU": "CPU time of the restart",
      },
    ),
  },
  { id: "scale", args: "scale", limitMinutes: 60, details: describeScale, notes: /./ },
  {
    id: "observability",
    args: "observability --runs 2",
    limitMinutes: 9,
    details: describeAllFigures,
  },
  {
    id: "neighbour",
    args: "neighbour --runs 3",
    limitMinutes: 8,
    notes: /./,
    details: describeAllFigures,
  },
  {
    id: "restricted",
    args: "restricted --runs 3",
    limitMinutes: 7,
    details: describeAllFigures,
    notes: null,
  },
  {
    id: "kubernetes",
    args: "kubernetes --runs 3",
    limitMinutes: 10,
    details: describeAllFigures,
    notes: /./,
  },
  { id: "relay", args: "relay", limitMinutes: 9, details: describeAllFigures },
  { id: "outbound", args: "outbound", limitMinutes: 10, details: describeAllFigures },
  { id: "purge", args: "purge --runs 3", limitMinutes: 4, details: describeAllFigures },
  {
    id: "tcp-dns",
    args: "tcp-dns --runs 2",
    limitMinutes: 7,
    rivals: ["nginx", "haproxy"],
    ...compareProxies(["TCP bulk throughput", "CPU per 64-byte round trip"], {
      patina: "Patina",
      haproxy: "HAProxy",
      nginx: "nginx",
    }),
  },
  {
    id: "churn",
    args: "churn --runs 1 --machines 500000",
    limitMinutes: 12,
    notes: /./,
    details: describeAllFigures,
  },
  {
    id: "http3",
    args: "http3 --runs 3",
    limitMinutes: 5,
    rivals: ["caddy"],
    ...compareProxies(
      [
        "CPU per 1 KiB request",
        "CPU per 1 MiB response",
        "CPU per new connection",
        "memory per idle connection",
      ],
      { Patina: "Patina", Caddy: "Caddy" },
    ),
    notes: /^(?!Rivals:)/,
  },
  {
    id: "certificates",
    args: "certificates --runs 1",
    limitMinutes: 8,
    details: describeAllFigures,
  },
  {
    id: "other-proxies",
    args:
      "proxy --case get-1k --rival patina,patina-node,nginx,haproxy,caddy,http-proxy" +
      " --seconds 1 --runs 3 --latency no",
    limitMinutes: 4,
    rivals: ["nginx", "haproxy", "caddy"],
    details: describeOtherProxies,
  },
];
