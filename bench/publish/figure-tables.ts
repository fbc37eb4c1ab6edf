/** Divides a benchmark's figures between the operator's page and the page with the details. */
import { describeSpread, type BenchReport, type FigureResult } from "../support/measure.ts";
import {
  capitalize,
  figureTable,
  findFigure,
  requireFigure,
  markdownTable,
  withUnit,
} from "../support/result-tables.ts";

/** Renders a report as Markdown. A figure appears in only one of the two parts. */
export interface Tables {
  /** Returns the results for docs/benchmarks.md. */
  readonly overview?: (report: BenchReport) => string;
  /** Returns the remaining results, for bench/README.md. */
  readonly details?: (report: BenchReport) => string;
}

/** Labels that need no context, by figure name. */
type Labels = Readonly<Record<string, string>>;

/** Returns a table of all measured figures. */
export function describeAllFigures({ figures }: BenchReport): string {
  return figureTable(figures.filter(({ median }) => Number.isFinite(median)));
}

/** Publishes the figures in `shown` on the operator's page, and those in `others` with the details. */
export function selectFigures(shown: Labels, others: Labels = {}): Tables {
  const select = (report: BenchReport, labels: Labels): FigureResult[] =>
    Object.entries(labels).map(([name, label]) => ({
      ...requireFigure(report, name),
      name: label,
    }));
  return {
    overview: (report) =>
      markdownTable(
        ["Measurement", "Result"],
        select(report, shown).map((figure) => [figure.name, describeValue(figure)]),
      ),
    details: (report) => describeRest(select(report, others)),
  };
}

/**
 * Publishes a table with a column per proxy, followed by all other figures, on the page with the details.
 * Figures are named "QUANTITY, PROXY". `proxies` maps the names of the proxies to column headings.
 * Ratios, which are named "QUANTITY, PROXY / PROXY", only repeat that table and are omitted.
 */
export function compareProxies(quantities: readonly string[], proxies: Labels): Tables {
  const figuresOf = (report: BenchReport, quantity: string) =>
    Object.keys(proxies).map((proxy) => findFigure(report, `${quantity}, ${proxy}`));
  return {
    details: (report) => {
      const table = markdownTable(
        ["Measurement", ...Object.values(proxies)],
        quantities.map((quantity) => [
          capitalize(quantity),
          ...figuresOf(report, quantity).map((figure) => (figure ? describeValue(figure) : "-")),
        ]),
      );
      const shown = quantities.flatMap((one) => figuresOf(report, one)).filter((one) => !!one);
      const measured = report.figures.filter(({ median }) => Number.isFinite(median));
      const rest = measured.filter((one) => !shown.includes(one) && !one.name.includes(" / "));
      return `${table}\n\n${describeRest(rest)}`;
    },
  };
}

function describeRest(figures: readonly FigureResult[]): string {
  return figures.length === 0 ? "" : figureTable(figures);
}

function describeValue(figure: FigureResult): string {
  return withUnit(describeSpread(figure), figure.unit);
}
