/** The request, error and latency charts of the fleet or of one app. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import type { TrafficFigures, TrafficSeries } from "../../api-schemas.ts";
import { formatDuration, formatNumber, formatPercent, formatRate } from "../data/format.ts";
import { Chart } from "./chart.ts";

export function trafficCharts(
  now: TrafficFigures | null,
  series: TrafficSeries,
  ...moreCharts: ComponentChildren[]
): ComponentChild {
  const timesMs = series.time;
  return h(
    "div",
    { class: `charts of-${3 + moreCharts.length}` },
    h(Chart, {
      title: "Requests",
      headline: formatNumber(now?.requests_per_second ?? null),
      detail: "per second",
      timesMs,
      series: [{ label: "All requests", colour: "primary", values: series.requests_per_second }],
      format: formatRate,
    }),
    h(Chart, {
      title: "Errors",
      headline: formatPercent(errorShare(now)),
      detail: now === null ? "" : `${formatNumber(now.errors_per_second)} per second`,
      isAlarming: hasManyErrors(now),
      timesMs,
      series: [{ label: "5xx responses", colour: "error", values: series.errors_per_second }],
      format: formatRate,
    }),
    h(Chart, {
      title: "Latency",
      headline: formatDuration(now?.p50_ms ?? null),
      detail: `median, p99 ${formatDuration(now?.p99_ms ?? null)}`,
      timesMs,
      series: [
        { label: "p99", colour: "secondary", values: series.p99_ms },
        { label: "Median", colour: "primary", values: series.p50_ms },
      ],
      format: formatDuration,
    }),
    ...moreCharts,
  );
}

/** Returns the share of requests that got a 5xx response, or null if there were no requests. */
export function errorShare(figures: TrafficFigures | null): number | null {
  if (figures === null || figures.requests_per_second === 0) return null;
  return figures.errors_per_second / figures.requests_per_second;
}

export function hasManyErrors(figures: TrafficFigures | null): boolean {
  return (errorShare(figures) ?? 0) >= ALARMING_ERROR_SHARE;
}

const ALARMING_ERROR_SHARE = 0.01;
