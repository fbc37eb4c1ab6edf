/** Lists the benchmarks whose results are published, and the tables that show them. */
import type { BenchReport } from "../measure.ts";
import { describePlatform } from "../platform/report.ts";
import { figureTable, findFigure } from "../result-tables.ts";
import { describeBudget, describeNginxComparison, describeOtherProxies } from "./proxy-tables.ts";

export interface Job {
  /** Name for `--only`, for the file with the saved result, and for the markers in the documents. */
  readonly id: string;
  /** Arguments of `npm run bench`. */
  readonly args: string;
  /** Time after which the benchmark is stopped and reported as failed. */
  readonly limitMinutes: number;
  /** Renders the results. The default is a table with every measured figure. */
  readonly describe?: (report: BenchReport) => string;
  /** Selects the benchmark's notes that are published below the table. */
  readonly notes?: RegExp;
}

/** Matches notes that affect how a result is read. */
export const WARNING_NOTES = /skip|not installed|not on PATH|restarted|could not|fail|cannot/i;

/** The jobs in the order in which they run. */
export const JOBS: readonly Job[] = [
  { id: "platform", args: "platform", limitMinutes: 50, describe: describePlatform, notes: /./ },
  {
    id: "change",
    args: "change --runs 3",
    limitMinutes: 2,
    describe: selectFigures({
      "last p50": "Time from publishing a machine until three edges route to it, p50",
      "last p99": "Time from publishing a machine until three edges route to it, p99",
    }),
  },
  { id: "gossip-cost", args: "change-cost --section gossip,isolated", limitMinutes: 3 },
  { id: "put-cost", args: "change-cost --section put", limitMinutes: 3 },
  {
    id: "table",
    args: "table --runs 1",
    limitMinutes: 2,
    describe: selectFigures({
      "memory of 1,000,000 machines": "Memory for a million machines",
      "memory after a replacement": "Memory after the table thread has been replaced",
      "changed rows": "Changed rows applied, with 50,000 machines",
      "pick, 4096 hostnames": "CPU time to pick a machine, among 4,096 hostnames",
    }),
  },
  {
    id: "stall",
    args: "stall --runs 2",
    limitMinutes: 2,
    describe: selectFigures({
      "stall to answer": "Time until the next request is served",
      "refused connections": "Refused connections",
    }),
  },
  {
    id: "proxy",
    args:
      "proxy --case get-1k,tls,h2-one,grpc,tls-fresh,websocket,rules,gzip --rival patina,nginx" +
      " --seconds 1 --runs 3 --latency no",
    limitMinutes: 5,
    describe: describeNginxComparison,
  },
  {
    id: "cache",
    args: "proxy --case cache-1k,cache-100k,cache-100k-tls --rival patina,nginx --seconds 1 --runs 3 --latency no",
    limitMinutes: 3,
    describe: describeNginxComparison,
  },
  { id: "budget", args: "budget --runs 4", limitMinutes: 4, describe: describeBudget },
  {
    id: "memory",
    args: "memory --runs 1",
    limitMinutes: 2,
    describe: selectFigures({ "edge process": "Resident memory of the edge process" }),
  },
  {
    id: "new-edge",
    args: "new-edge",
    limitMinutes: 20,
    describe: selectFigures({
      machines: "Size of the cluster",
      "join to ready": "From an empty disk to ready",
      "join, CPU": "CPU time of the edge until then",
      "join, resident": "Peak resident memory until then",
      "restart to ready": "Restart without a saved routing table, until ready",
      "restart, resident": "Peak resident memory during that restart",
      database: "Size of the database",
    }),
  },
  { id: "observability", args: "observability --runs 2", limitMinutes: 6 },
  { id: "neighbour", args: "neighbour --runs 3", limitMinutes: 3, notes: /./ },
  { id: "purge", args: "purge --runs 3", limitMinutes: 2 },
  { id: "tcp-dns", args: "tcp-dns --runs 2", limitMinutes: 4 },
  { id: "churn", args: "churn --runs 1", limitMinutes: 6, notes: /./ },
  { id: "http3", args: "http3 --runs 3", limitMinutes: 3, notes: /./ },
  { id: "certificates", args: "certificates --runs 1", limitMinutes: 5 },
  {
    id: "other-proxies",
    args:
      "proxy --case get-1k --rival patina,patina-node,nginx,haproxy,caddy,http-proxy" +
      " --seconds 1 --runs 3 --latency no",
    limitMinutes: 2,
    describe: describeOtherProxies,
  },
];

/** Returns a renderer for some of a benchmark's figures, with labels that need no context. */
function selectFigures(
  labelByName: Readonly<Record<string, string>>,
): (report: BenchReport) => string {
  return (report) =>
    figureTable(
      Object.entries(labelByName).map(([name, label]) => {
        const figure = findFigure(report, name);
        if (figure === undefined) throw new Error(`the figure "${name}" was not measured`);
        return { ...figure, name: label };
      }),
    );
}
