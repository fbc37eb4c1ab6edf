/** A card with a headline figure and a time series, drawn by uPlot. */
import { h, type ComponentChild } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { formatTime } from "../data/format.ts";
import { useTheme } from "../data/theme.ts";
import { useElementSize, type Size } from "./element-size.ts";

interface ChartProps {
  readonly title: string;
  readonly headline: string;
  readonly detail: string;
  readonly isAlarming?: boolean;
  readonly timesMs: readonly number[];
  /** The labels and colours must stay the same between updates. */
  readonly series: readonly Series[];
  readonly format: (value: number | null) => string;
}

interface Series {
  readonly label: string;
  /** Selects the CSS variable `--chart-COLOUR`. */
  readonly colour: "primary" | "secondary" | "error";
  readonly values: readonly (number | null)[];
}

export function Chart(props: ChartProps): ComponentChild {
  const { title, headline, detail, isAlarming, timesMs, series, format } = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const size = useElementSize(box);
  const theme = useTheme();
  const [hovered, setHovered] = useState<number | null>(null);
  const data: uPlot.AlignedData = [
    timesMs.map((ms) => ms / 1000),
    ...series.map(({ values }) => [...values]),
  ];
  useLayoutEffect(() => {
    if (box.current === null || size.width === 0) return undefined;
    const created = new uPlot(optionsOf(props, size, setHovered), data, box.current);
    plot.current = created;
    return () => created.destroy();
  }, [size.width, size.height, theme]);
  useLayoutEffect(() => plot.current?.setData(data), [timesMs]);
  const hoveredMs = hovered === null ? undefined : timesMs[hovered];
  const legend = series.map(({ label, colour, values }) =>
    h(
      "span",
      { class: `key ${colour}` },
      label,
      hoveredMs !== undefined && h("b", null, format(values[hovered ?? 0] ?? null)),
    ),
  );
  const hasData = series.some(({ values }) => values.some((value) => value !== null));
  return h(
    "section",
    { class: "card chart" },
    h("h2", null, title),
    h(
      "p",
      { class: "headline" },
      h("b", { class: isAlarming ? "alarming" : "" }, headline),
      detail,
    ),
    h("div", {
      class: "plot",
      ref: box,
      role: "img",
      "aria-label": `${title} over time`,
      "data-empty": hasData ? undefined : "No data yet",
    }),
    h("p", { class: "legend" }, ...legend, hoveredMs && h("time", null, formatTime(hoveredMs))),
  );
}

/** Renders a small trend line without axes. */
export function sparkline(values: readonly (number | null)[]): ComponentChild {
  const top = Math.max(...values.map((value) => value ?? 0)) || 1;
  const yOf = (value: number): string => (20 - (19 * value) / top).toFixed(1);
  const area = values.map((value, at) => `L${at} ${yOf(value ?? 0)}`);
  const steps = values.map((value, at) => {
    const command = typeof values[at - 1] === "number" ? "L" : "M";
    return value === null ? "" : `${command}${at} ${yOf(value)}`;
  });
  const viewBox = `0 0 ${Math.max(values.length - 1, 1)} 20`;
  return h(
    "svg",
    { class: "sparkline", viewBox, preserveAspectRatio: "none", "aria-hidden": true },
    h("path", { class: "area", d: `M0 20${area.join("")}V20z` }),
    h("path", { d: steps.join("") }),
  );
}

function optionsOf(
  { series, format }: ChartProps,
  size: Size,
  onHover: (index: number | null) => void,
): uPlot.Options {
  const style = getComputedStyle(document.body);
  const variable = (name: string): string => style.getPropertyValue(`--${name}`);
  const axis = {
    stroke: variable("muted"),
    font: `11px ${style.fontFamily}`,
    ticks: { show: false },
  };
  return {
    ...size,
    padding: [8, RIGHT_PADDING_PX, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: "page" } },
    hooks: { setCursor: [({ cursor }) => onHover(cursor.idx ?? null)] },
    scales: {
      x: {
        range: ({ data: [times = [], ...columns] }) => {
          // Start at the first value, so that the data of an edge that just started fills the chart.
          const first = times.find((_, at) => columns.some((values) => values[at] !== null));
          const end = times.at(-1) ?? Date.now() / 1000;
          return [Math.min(first ?? end, end - SPAN_SECONDS_MIN), end];
        },
      },
      y: { range: (_, __, top: number | null) => [0, top ? top * 1.15 : 1] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        // Keeps the first label clear of the other axis's zero.
        gap: 9,
        grid: { show: false },
        ...timeTicks(axis.font),
      },
      {
        ...axis,
        size: 56,
        space: 28,
        grid: { stroke: variable("line"), width: 1 },
        values: (_, ticks) => ticks.map(format),
      },
    ],
    series: [
      {},
      ...series.map(({ colour }) => ({
        stroke: variable(`chart-${colour}`),
        fill: `${variable(`chart-${colour}`)}1f`,
        width: 1.5,
        points: { show: true, size: 4, fill: variable(`chart-${colour}`), filter: isolatedPoints },
      })),
    ],
  };
}

/** Returns the indexes of values without a neighbour, which a line alone would not show. */
function isolatedPoints(plot: uPlot, seriesIndex: number): number[] {
  const values = [...(plot.data[seriesIndex] ?? [])];
  const has = (at: number): boolean => typeof values[at] === "number";
  return [...values.keys()].filter((at) => has(at) && !has(at - 1) && !has(at + 1));
}

/** Spaces the ticks of the time axis by the width of their labels, and omits a label that would be cut off. */
function timeTicks(font: string): uPlot.Axis {
  const context = new OffscreenCanvas(1, 1).getContext("2d") as OffscreenCanvasRenderingContext2D;
  context.font = font;
  const labelOf = (seconds: number, hasSeconds: boolean): string =>
    new Date(seconds * 1000).toTimeString().slice(0, hasSeconds ? 8 : 5);
  const widthOf = (hasSeconds: boolean): number =>
    context.measureText(hasSeconds ? "00:00:00" : "00:00").width;
  return {
    incrs: (_, __, first, last) =>
      last - first > SECONDS_SPAN_MAX ? MINUTE_STEPS : [15, 30, ...MINUTE_STEPS],
    space: (_, __, first, last) => widthOf(last - first <= SECONDS_SPAN_MAX) + LABEL_GAP_PX,
    values: (plot, ticks, _, __, step) => {
      const endMax = plot.bbox.width / devicePixelRatio + RIGHT_PADDING_PX;
      const hasSeconds = step < 60;
      return ticks.map((seconds) =>
        plot.valToPos(seconds, "x") + widthOf(hasSeconds) / 2 > endMax
          ? ""
          : labelOf(seconds, hasSeconds),
      );
    },
  };
}

/** The longest period, in seconds, whose ticks can lie between two minutes. */
const SECONDS_SPAN_MAX = 120;
const MINUTE_STEPS = [60, 120, 300, 600, 1800];
const LABEL_GAP_PX = 14;
const RIGHT_PADDING_PX = 14;
const SPAN_SECONDS_MIN = 60;
