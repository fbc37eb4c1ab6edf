/** Renders the published tables of the `everyday` benchmark. */
import { type BenchReport, type FigureResult, rounded } from "../support/measure.ts";
import { capitalize, findFigure, markdownTable, withUnit } from "../support/result-tables.ts";

/** Returns a table that compares Patina with Caddy, and one that compares each kind of traffic with HAProxy. */
export function describeEveryday(report: BenchReport): string {
  const cellOf = (name: string): string => describe(findFigure(report, name));
  const quantitiesOf = (suffix: string): string[] =>
    report.figures
      .filter(({ name, median }) => name.endsWith(suffix) && Number.isFinite(median))
      .map(({ name }) => name.slice(0, -suffix.length));
  const withCaddy = quantitiesOf(", Patina").map((name) => [
    capitalize(name),
    cellOf(`${name}, Patina`),
    cellOf(`${name}, Caddy`),
  ]);
  const withHaproxy = quantitiesOf(", Patina / HAProxy").map((name) => [
    capitalize(name.replace("CPU for ", "")),
    cellOf(`${name}, Patina / HAProxy`),
    cellOf(`${name}, edge and relay / HAProxy`),
  ]);
  return [
    markdownTable(["Measurement", "Patina", "Caddy"], withCaddy),
    markdownTable(
      ["CPU time, relative to HAProxy", "Local backend", "Through the relay"],
      withHaproxy,
    ),
  ].join("\n\n");
}

function describe(figure: FigureResult | undefined): string {
  if (figure === undefined) return "-";
  const { median, unit } = figure;
  return withUnit(unit === "x" ? median.toFixed(2) : rounded(median), unit);
}
