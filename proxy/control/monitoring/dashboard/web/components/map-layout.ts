/** Computes the world map's geometry in pixels: the visible area, the arcs and the labels. */
export interface Point {
  readonly x: number;
  readonly y: number;
}

export interface Place {
  readonly latitude: number;
  readonly longitude: number;
}

interface Box extends Point {
  readonly width: number;
  readonly height: number;
}

/** Returns the box of the whole world, zoomed and moved so that the places fill the viewport. */
export function fitWorld(places: readonly Place[], width: number, height: number): Box {
  const shown = places.length > 0 ? places : INHABITED_CORNERS;
  const [west, east] = extent(shown.map(({ longitude }) => longitude));
  const [south, north] = extent(shown.map(({ latitude }) => latitude));
  const perDegree = Math.min(
    width / Math.max((east - west) * 1.35, 70),
    height / Math.max((north - south) * 1.7, 35),
  );
  return {
    x: withoutMargin(width / 2 - ((west + east) / 2 + 180) * perDegree, width - 360 * perDegree),
    y: withoutMargin(
      height / 2 - (90 - (south + north) / 2) * perDegree,
      height - LAND_DEGREES * perDegree,
    ),
    width: 360 * perDegree,
    height: 180 * perDegree,
  };
}

/** Applies the equirectangular projection of `assets/world.svg`. */
export function project(world: Box, { latitude, longitude }: Place): Point {
  return {
    x: world.x + ((longitude + 180) / 360) * world.width,
    y: world.y + ((90 - latitude) / 180) * world.height,
  };
}

/** Returns a curve, its middle and its angle there. The two directions bend by different amounts. */
export function arcBetween(
  from: Point,
  to: Point,
): { path: string; middle: Point; degrees: number } {
  const dx = to.x - from.x;
  const dy = to.y - from.y;
  const bend = dx >= 0 ? 0.24 : -0.1;
  const control = { x: from.x + dx / 2 + dy * bend, y: from.y + dy / 2 - dx * bend };
  return {
    path: `M${from.x} ${from.y}Q${control.x} ${control.y} ${to.x} ${to.y}`,
    middle: { x: (from.x + 2 * control.x + to.x) / 4, y: (from.y + 2 * control.y + to.y) / 4 },
    degrees: (Math.atan2(dy, dx) * 180) / Math.PI,
  };
}

/** Places labels so that they cover neither each other nor the markers. */
export class LabelPlacer {
  readonly #occupied: Box[];

  constructor(markers: readonly (Point & { readonly radius: number })[]) {
    this.#occupied = markers.map((one) => boxAround(one, 2 * one.radius, 2 * one.radius));
  }

  /**
   * Returns the centre of a free position at `distance` from the point, or null if there is none.
   * Positions above and below the point are tried first, unless `prefersSide` is set.
   */
  place({ x, y }: Point, text: string, distance: number, prefersSide = false): Point | null {
    const width = text.length * CHARACTER_WIDTH;
    const dx = distance + width / 2;
    const dy = distance + LINE_HEIGHT / 2;
    const vertical = [dy, -dy].map((offset) => ({ x, y: y + offset }));
    const sides = [dx, -dx].map((offset) => ({ x: x + offset, y }));
    const centre = (prefersSide ? [...sides, ...vertical] : [...vertical, ...sides]).find(
      (one) => !this.#occupied.some((box) => overlaps(box, boxAround(one, width))),
    );
    if (centre) this.#occupied.push(boxAround(centre, width));
    return centre ?? null;
  }
}

/** Limits an offset so that the map covers the viewport, or centres a map that is too small. */
function withoutMargin(offset: number, spare: number): number {
  return spare > 0 ? spare / 2 : Math.min(0, Math.max(spare, offset));
}

function extent(values: readonly number[]): [number, number] {
  return [Math.min(...values), Math.max(...values)];
}

function boxAround({ x, y }: Point, width: number, height = LINE_HEIGHT): Box {
  return { x: x - width / 2, y: y - height / 2, width, height };
}

function overlaps(a: Box, b: Box): boolean {
  return a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;
}

const INHABITED_CORNERS: readonly Place[] = [
  { latitude: 55, longitude: -125 },
  { latitude: -30, longitude: 145 },
];
/** The height of the map without Antarctica, which is not drawn. */
const LAND_DEGREES = 150;
const CHARACTER_WIDTH = 7.5;
const LINE_HEIGHT = 14;
