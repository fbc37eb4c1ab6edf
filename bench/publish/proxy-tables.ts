/** Renders the published tables of the `proxy` benchmark. */
import { describeSpread, rounded, type BenchReport } from "../support/measure.ts";
import { CASES } from "../proxy/cases.ts";
import { COMPARISON, figureName } from "../proxy/figures.ts";
import { findFigure, markdownTable } from "../support/result-tables.ts";

/** Returns a table of the CPU times of Patina and nginx. */
export function compareWithNginx(report: BenchReport): string {
  const cases = CASES.flatMap(({ name, about }) => {
    const cpuOf = (rival: string) => findFigure(report, figureName(name, rival, "CPU"));
    const ratio = cpuOf(COMPARISON.ratio);
    const times = ["patina", "nginx"].map((rival) => rounded(cpuOf(rival)?.median ?? Number.NaN));
    return ratio === undefined ? [] : [[about, ...times]];
  });
  if (cases.length === 0) throw new Error("it did not measure both Patina and nginx");
  return markdownTable(["CPU per request", "Patina (µs)", "nginx (µs)"], cases);
}

export function describeOtherProxies(report: BenchReport): string {
  const rows = Object.entries(LABEL_BY_RIVAL).flatMap(([rival, label]) => {
    const cpu = findFigure(report, figureName("get-1k", rival, "CPU"));
    return cpu === undefined ? [] : [[label, describeSpread(cpu)]];
  });
  return markdownTable(["Proxy", "CPU per request (µs)"], rows);
}

const LABEL_BY_RIVAL = {
  patina: "Patina",
  "patina-node": "Patina without its socket addon",
  nginx: "nginx",
  haproxy: "HAProxy",
  caddy: "Caddy",
  "http-proxy": "http-proxy (Node)",
};
