/** The world map with regions, the traffic between them and their round-trip times. */
import { h, type ComponentChild } from "preact";
import { useRef } from "preact/hooks";
import type { FleetRegion, RegionLink } from "../../api-schemas.ts";
import { formatDuration, formatRate } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useElementSize } from "./element-size.ts";
import type { Tone } from "./elements.ts";
import {
  arcBetween,
  fitWorld,
  LabelPlacer,
  project,
  type Place,
  type Point,
} from "./map-layout.ts";
import { hasManyErrors } from "./traffic-charts.ts";

interface WorldMapProps {
  readonly regions: readonly FleetRegion[];
  /** The links to draw, most important first. */
  readonly links: readonly RegionLink[];
  readonly selected: string | null;
}

export function WorldMap({ regions, links, selected }: WorldMapProps): ComponentChild {
  const box = useRef<HTMLDivElement>(null);
  const { width, height } = useElementSize(box);
  const located = regions.filter(
    (one): one is FleetRegion & Place => one.latitude !== null && one.longitude !== null,
  );
  const world = fitWorld(located, width, height);
  const busiest = Math.max(...regions.map(({ traffic }) => traffic.requests_per_second), 1);
  const markers = located.map((region): Marker => {
    const share = Math.sqrt(region.traffic.requests_per_second / busiest);
    return { ...project(world, region), region, radius: 4 + share * Math.min(width / 160, 5) };
  });
  const ends = links.flatMap((link) => {
    const [from, to] = [link.from, link.to].map((name) =>
      markers.find(({ region }) => region.region === name),
    );
    if (!from || !to || from === to) return [];
    // An idle link has no direction, so its arc stays the same whichever side measured it.
    const isFlipped = link.requests_per_second === 0 && from.x > to.x;
    return isFlipped ? { link, from: to, to: from } : { link, from, to };
  });
  const arrows = ends
    .filter(({ link }) => link.requests_per_second > 0)
    .map(({ from, to }) => ({ ...arcBetween(from, to).middle, radius: 4 }));
  const labels = new LabelPlacer([...markers, ...arrows]);
  // Region names are placed first, so that a crowded map omits round-trip times instead.
  const drawnMarkers = markers.map((marker) => drawMarker(marker, labels, selected));
  const drawnLinks = ends.map(({ link, ...one }) => drawLink(link, { ...one, busiest, labels }));
  const land = {
    left: `${world.x}px`,
    top: `${world.y}px`,
    width: `${world.width}px`,
    height: `${world.height}px`,
  };
  return h(
    "div",
    { class: "map", ref: box },
    h("div", { class: "land", style: land }),
    width > 0 && h("svg", { role: "group", "aria-label": "World map" }, drawnLinks, drawnMarkers),
  );
}

interface Marker extends Point {
  readonly region: FleetRegion;
  readonly radius: number;
}

function drawMarker(marker: Marker, labels: LabelPlacer, selected: string | null): ComponentChild {
  const { x, y, radius, region } = marker;
  const name = region.region;
  const isSelected = name === selected;
  const label = labels.place(marker, name, radius + 4);
  const summary =
    `${name}: ${region.edges_ok} of ${region.edges} edges healthy,` +
    ` ${formatRate(region.traffic.requests_per_second)}`;
  return h(
    "a",
    {
      key: name,
      class: `marker ${toneOf(region)}${isSelected ? " selected" : ""}`,
      href: hrefOf(["overview"], { region: isSelected ? null : name }),
      "aria-label": summary,
    },
    h("title", null, summary),
    h("circle", { class: "halo", cx: x, cy: y, r: radius + 6 }),
    h("circle", { cx: x, cy: y, r: radius }),
    label && h("text", label, name),
  );
}

function drawLink(
  link: RegionLink,
  context: { from: Point; to: Point; busiest: number; labels: LabelPlacer },
): ComponentChild {
  const { path, middle, degrees } = arcBetween(context.from, context.to);
  const isActive = link.requests_per_second > 0;
  const text = formatDuration(link.rtt_ms);
  const isSteep = Math.abs(Math.abs(degrees) - 90) < 45;
  const label = link.rtt_ms === null ? null : context.labels.place(middle, text, 5, isSteep);
  const transform = `translate(${middle.x} ${middle.y}) rotate(${degrees})`;
  const width = 1 + 2 * Math.sqrt(link.requests_per_second / context.busiest);
  return h(
    "g",
    { key: `${link.from} ${link.to}`, class: isActive ? "link active" : "link" },
    h("path", { d: path, "stroke-width": width }),
    isActive && h("path", { class: "arrow", d: "M-5-5L6 0-5 5z", transform }),
    label && h("text", label, text),
  );
}

function toneOf({ edges, edges_ok: healthy, traffic }: FleetRegion): Tone {
  if (edges === 0) return "neutral";
  if (healthy === 0) return "critical";
  return healthy < edges || hasManyErrors(traffic) ? "warning" : "good";
}
