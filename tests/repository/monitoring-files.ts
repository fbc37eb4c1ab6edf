/** Reads the Prometheus rules and Grafana dashboards in `deploy/`. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { parse } from "yaml";
import { ROOT } from "../support/source-tree.ts";

export const PROMETHEUS_DIRECTORY = join(ROOT, "deploy", "prometheus");
const GRAFANA_DIRECTORY = join(ROOT, "deploy", "grafana");

interface Rule {
  readonly alert?: string;
  readonly record?: string;
  readonly expr: string;
  readonly annotations?: { readonly runbook_url: string };
}

interface PanelQuery {
  /** The dashboard's file name and the panel's title. */
  readonly panel: string;
  readonly expr: string;
}

interface Dashboard {
  readonly panels: readonly { title: string; targets: readonly { expr: string }[] }[];
}

/** Parses a file in `deploy/prometheus/`. */
export function readPrometheusFile(name: string): unknown {
  return parse(readFileSync(join(PROMETHEUS_DIRECTORY, name), "utf8"));
}

export function readRules(kind: "alerting" | "recording"): Rule[] {
  const { groups } = readPrometheusFile(`${kind}-rules.yml`) as { groups: { rules: Rule[] }[] };
  return groups.flatMap((group) => group.rules);
}

export function readPanelQueries(): PanelQuery[] {
  return readdirSync(GRAFANA_DIRECTORY).flatMap((file) => {
    const { panels } = JSON.parse(readFileSync(join(GRAFANA_DIRECTORY, file), "utf8")) as Dashboard;
    return panels.flatMap(({ title, targets }) =>
      targets.map(({ expr }) => ({ panel: `${file}: ${title}`, expr })),
    );
  });
}
