/** The charts of one app. The edge stores only totals, so the series start when the view opens. */
import { h, type ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type { AppTraffic, TrafficFigures } from "../../api-schemas.ts";
import { Chart } from "../components/chart.ts";
import { notice } from "../components/elements.ts";
import { trafficCharts } from "../components/traffic-charts.ts";
import { pathOf } from "../data/api-client.ts";
import { capitalize, formatBytes, formatPercent, formatRate, NO_VALUE } from "../data/format.ts";
import { useResource } from "../data/resource.ts";
import { trafficBetween, type TrafficPoint } from "../data/traffic-rates.ts";

export function AppCharts({ app }: { readonly app: string }): ComponentChildren {
  const path = pathOf(["apps", app, "traffic"]);
  const { data, error } = useResource<AppTraffic>(path, { everyMs: SAMPLE_MS });
  const previous = useRef<AppTraffic | null>(null);
  const [points, setPoints] = useState<readonly TrafficPoint[]>([]);
  useEffect(() => {
    const before = previous.current;
    previous.current = data;
    if (before === null || data === null) return;
    const isShown = ({ time }: TrafficPoint) => time < data.time && time > data.time - SPAN_MS;
    setPoints((old) => [...old.filter(isShown), trafficBetween(before, data)]);
  }, [data]);
  if (data === null && error?.status) {
    return notice("warning", `This app's traffic is not available. ${capitalize(error.message)}`);
  }
  const column = (name: keyof TrafficPoint) => points.map((point) => point[name]);
  const last = points.at(-1);
  const series = {
    time: points.map(({ time }) => time),
    requests_per_second: column("requestsPerSecond"),
    errors_per_second: column("errorsPerSecond"),
    p50_ms: column("p50Ms"),
    p99_ms: column("p99Ms"),
  };
  const bandwidth = h(Chart, {
    title: "Bandwidth",
    headline: last ? formatBytes(last.bytesOutPerSecond) : NO_VALUE,
    detail: "sent per second",
    timesMs: series.time,
    series: [
      { label: "Sent", colour: "primary", values: column("bytesOutPerSecond") },
      { label: "Received", colour: "secondary", values: column("bytesInPerSecond") },
    ],
    format: formatBytes,
  });
  const usesCache = data !== null && data.cache_hits + data.cache_misses > 0;
  if (!usesCache) return trafficCharts(figuresOf(last), series, bandwidth);
  const cache = h(Chart, {
    title: "Cache",
    headline: formatPercent(hitShareOf(last)),
    detail: "of lookups are hits",
    timesMs: series.time,
    series: [
      { label: "Hits", colour: "primary", values: column("cacheHitsPerSecond") },
      { label: "Misses", colour: "secondary", values: column("cacheMissesPerSecond") },
    ],
    format: formatRate,
  });
  return trafficCharts(figuresOf(last), series, bandwidth, cache);
}

function hitShareOf(point: TrafficPoint | undefined): number | null {
  const hits = point?.cacheHitsPerSecond ?? 0;
  const lookups = hits + (point?.cacheMissesPerSecond ?? 0);
  return lookups === 0 ? null : hits / lookups;
}

function figuresOf(point: TrafficPoint | undefined): TrafficFigures | null {
  if (point === undefined || point.requestsPerSecond === null) return null;
  return {
    requests_per_second: point.requestsPerSecond,
    errors_per_second: point.errorsPerSecond ?? 0,
    p50_ms: point.p50Ms,
    p99_ms: point.p99Ms,
  };
}

const SAMPLE_MS = 2_000;
const SPAN_MS = 5 * 60_000;
