/**
 * Metrics in shared memory. They are declared once, written by any thread, and read by the thread
 * that exports them.
 *
 * One `SharedArrayBuffer` holds a bank of `Float64` slots for each writer thread. Because a bank
 * has a single writer, an increment is a plain load and store that takes a few nanoseconds and
 * allocates nothing. The reader sums the banks. Label values are declared in advance, so the number
 * of series is fixed at startup. A snapshot is not atomic across banks, but each slot is read
 * atomically because it is an aligned 8-byte value.
 *
 * A bank stores the metrics, and each metric's label combinations, in declaration order:
 * - A counter or gauge series has one slot for its value.
 * - A histogram series has one count per bucket, one count for values above the last bucket, and
 *   the sum.
 *
 * Rendering is left to the caller of `snapshot()`.
 *
 * A registry in each thread, as with prom-client, could not report while that thread is stalled,
 * and would need a map lookup for each increment.
 */
import { assert } from "../errors.ts";

export interface MetricDeclaration {
  /** Full metric name including its unit, such as `patina_swim_probes_total`. */
  readonly name: string;
  readonly help: string;
  readonly type: "counter" | "gauge" | "histogram";
  /** Maps each label name to its possible values. There is one series for every combination. */
  readonly labels?: Readonly<Record<string, readonly string[]>>;
  /** Inclusive upper bounds of a histogram's buckets, in ascending order and without infinity. */
  readonly buckets?: readonly number[];
  /** How the per-thread values of a gauge are combined. Defaults to `sum`. */
  readonly combine?: "sum" | "max";
}

/** The label values that identify one series, by label name. */
export type MetricLabels = Readonly<Record<string, string>>;

/** Handle for incrementing a counter. `count` defaults to 1 and must not be negative. */
export interface MetricCounter {
  add(count?: number): void;
}

/** Handle for setting this thread's contribution to a gauge. */
export interface MetricGauge {
  set(value: number): void;
}

/** Handle for recording histogram observations, in the metric's base unit. */
export interface MetricHistogram {
  observe(value: number): void;
}

/**
 * Cloneable data from which another thread can attach to the same metrics. Pass it in `workerData`.
 */
export interface MetricSlotsPlan {
  readonly buffer: SharedArrayBuffer;
  readonly declarations: readonly MetricDeclaration[];
  readonly banks: number;
}

/** The current value of one series. `histogram` is set only for histograms. */
export interface SeriesSnapshot {
  readonly labels: MetricLabels;
  /** The value of a counter or gauge, or the number of observations in a histogram. */
  readonly value: number;
  readonly histogram?: HistogramSnapshot;
}

/**
 * The data of a histogram series. `counts` is not cumulative, and has an extra entry for values
 * above the last bucket.
 */
interface HistogramSnapshot {
  readonly counts: readonly number[];
  readonly sum: number;
}

export interface MetricSnapshot {
  readonly declaration: MetricDeclaration;
  readonly series: readonly SeriesSnapshot[];
}

/** Location of a series within each bank (one writer thread's block of slots). */
interface SeriesLayout {
  readonly labels: MetricLabels;
  readonly offset: number;
}

interface MetricLayout {
  readonly declaration: MetricDeclaration;
  /** The metric's series, in declaration order. */
  readonly series: readonly SeriesLayout[];
  readonly seriesByKey: ReadonlyMap<string, SeriesLayout>;
}

/** All metrics of a process, with one bank of slots per writer thread. */
export class MetricSlots {
  readonly #plan: MetricSlotsPlan;
  readonly #cells: Float64Array;
  readonly #placeByName: ReadonlyMap<string, MetricLayout>;
  /**
   * Number of slots per bank (one writer thread's block), rounded up to whole cache lines so that
   * writers never share a line.
   */
  readonly #bankCells: number;

  private constructor(plan: MetricSlotsPlan) {
    const { placeByName, bankCells } = layOutMetrics(plan.declarations);
    this.#plan = plan;
    this.#placeByName = placeByName;
    this.#bankCells = bankCells;
    this.#cells = new Float64Array(plan.buffer);
    assert(this.#cells.length >= bankCells * plan.banks, "metric buffer fits its declarations");
  }

  /**
   * Allocates zeroed slots for `banks` writer threads. Throws on a duplicate or malformed
   * declaration.
   */
  static allocate(declarations: readonly MetricDeclaration[], banks: number): MetricSlots {
    assert(Number.isInteger(banks) && banks > 0, "metric slots have at least one bank");
    const { bankCells } = layOutMetrics(declarations);
    const buffer = new SharedArrayBuffer(Math.max(bankCells * banks * 8, 8));
    return new MetricSlots({ buffer, declarations, banks });
  }

  /** Attaches to metrics that another thread allocated, given that thread's `plan`. */
  static attach(plan: MetricSlotsPlan): MetricSlots {
    return new MetricSlots(plan);
  }

  /** The data that another thread passes to `MetricSlots.attach`. */
  get plan(): MetricSlotsPlan {
    return this.#plan;
  }

  /**
   * Returns the writer for one bank (block of slots). Only one thread may write to a bank. A
   * restarted thread takes over the bank of the thread it replaces, so counters are not reset.
   */
  writer(bank: number): MetricWriter {
    assert(bank >= 0 && bank < this.#plan.banks, `metric bank ${bank} exists`);
    const start = bank * this.#bankCells;
    const cells = this.#cells.subarray(start, start + this.#bankCells);
    return new MetricWriter(cells, this.#placeByName);
  }

  /**
   * Returns every series with the values of all threads combined. This reads every slot of every
   * thread.
   */
  snapshot(): readonly MetricSnapshot[] {
    return [...this.#placeByName.values()].map(({ declaration, series }) => ({
      declaration,
      series: series.map((place) => this.#readSeries(declaration, place)),
    }));
  }

  /**
   * Returns the combined value of a counter or gauge that has no labels. Throws if the name is not
   * declared.
   */
  value(name: string): number {
    const place = this.#placeByName.get(name);
    const [series] = place?.series ?? [];
    assert(place !== undefined && series !== undefined, `metric ${name} is declared`);
    return this.#readSeries(place.declaration, series).value;
  }

  /** Returns the series of one metric. Throws if the name is not declared. */
  read(name: string): MetricSnapshot {
    const place = this.#placeByName.get(name);
    assert(place !== undefined, `metric ${name} is declared`);
    const { declaration } = place;
    return { declaration, series: place.series.map((one) => this.#readSeries(declaration, one)) };
  }

  #readSeries(declaration: MetricDeclaration, { labels, offset }: SeriesLayout): SeriesSnapshot {
    if (declaration.type !== "histogram") {
      return { labels, value: this.#combine(offset, declaration.combine ?? "sum") };
    }
    const bounds = declaration.buckets?.length ?? 0;
    const counts: number[] = [];
    let value = 0;
    for (let index = 0; index <= bounds; index++) {
      const count = this.#combine(offset + index, "sum");
      counts.push(count);
      value += count;
    }
    return { labels, value, histogram: { counts, sum: this.#combine(offset + bounds + 1, "sum") } };
  }

  #combine(offset: number, how: "sum" | "max"): number {
    let combined = how === "max" ? -Infinity : 0;
    for (let bank = 0; bank < this.#plan.banks; bank++) {
      const value = this.#cells[bank * this.#bankCells + offset] ?? 0;
      combined = how === "max" ? Math.max(combined, value) : combined + value;
    }
    return combined;
  }
}

/**
 * Creates one thread's metric handles. Look them up once at startup, because a lookup by name is
 * too slow for the hot path.
 */
export class MetricWriter {
  readonly #cells: Float64Array;
  readonly #placeByName: ReadonlyMap<string, MetricLayout>;

  /** Use `MetricSlots.writer` instead of calling this directly. */
  constructor(cells: Float64Array, placeByName: ReadonlyMap<string, MetricLayout>) {
    this.#cells = cells;
    this.#placeByName = placeByName;
  }

  /**
   * Returns a counter handle. Throws unless the name and labels exactly match a declared series.
   */
  counter(name: string, labels: MetricLabels = {}): MetricCounter {
    return new Counter(this.#cells, this.#find(name, "counter", labels).offset);
  }

  /** Returns a gauge handle. Throws unless the name and labels exactly match a declared series. */
  gauge(name: string, labels: MetricLabels = {}): MetricGauge {
    return new Gauge(this.#cells, this.#find(name, "gauge", labels).offset);
  }

  /**
   * Returns a histogram handle. Throws unless the name and labels exactly match a declared series.
   */
  histogram(name: string, labels: MetricLabels = {}): MetricHistogram {
    const { offset } = this.#find(name, "histogram", labels);
    const bounds = this.#placeByName.get(name)?.declaration.buckets ?? [];
    return new Histogram(this.#cells, offset, Float64Array.from(bounds));
  }

  /**
   * Resets a thread's gauges to 0 after it has died, because the resources they measured were
   * released with it. Counters are not reset.
   */
  resetGauges(): void {
    for (const { declaration, series } of this.#placeByName.values()) {
      if (declaration.type !== "gauge") continue;
      for (const { offset } of series) this.#cells[offset] = 0;
    }
  }

  #find(name: string, type: MetricDeclaration["type"], labels: MetricLabels): SeriesLayout {
    const metric = this.#placeByName.get(name);
    assert(metric?.declaration.type === type, `metric ${name} is a declared ${type}`);
    const series = metric.seriesByKey.get(seriesKey(metric.declaration, labels));
    assert(series !== undefined, `metric ${name} has series ${JSON.stringify(labels)}`);
    return series;
  }
}

class Counter implements MetricCounter {
  readonly #cells: Float64Array;
  readonly #offset: number;

  constructor(cells: Float64Array, offset: number) {
    this.#cells = cells;
    this.#offset = offset;
  }

  add(count = 1): void {
    this.#cells[this.#offset] = (this.#cells[this.#offset] ?? 0) + count;
  }
}

class Gauge implements MetricGauge {
  readonly #cells: Float64Array;
  readonly #offset: number;

  constructor(cells: Float64Array, offset: number) {
    this.#cells = cells;
    this.#offset = offset;
  }

  set(value: number): void {
    this.#cells[this.#offset] = value;
  }
}

class Histogram implements MetricHistogram {
  readonly #cells: Float64Array;
  readonly #offset: number;
  readonly #bounds: Float64Array;

  constructor(cells: Float64Array, offset: number, bounds: Float64Array) {
    this.#cells = cells;
    this.#offset = offset;
    this.#bounds = bounds;
  }

  observe(value: number): void {
    const bounds = this.#bounds;
    let index = 0;
    // A linear search is enough: there are at most a dozen buckets, and most values are small.
    while (index < bounds.length && value > (bounds[index] ?? Infinity)) index++;
    const bucket = this.#offset + index;
    this.#cells[bucket] = (this.#cells[bucket] ?? 0) + 1;
    const sum = this.#offset + bounds.length + 1;
    this.#cells[sum] = (this.#cells[sum] ?? 0) + value;
  }
}

function layOutMetrics(declarations: readonly MetricDeclaration[]): {
  placeByName: ReadonlyMap<string, MetricLayout>;
  bankCells: number;
} {
  const placeByName = new Map<string, MetricLayout>();
  let next = 0;
  for (const declaration of declarations) {
    checkDeclaration(declaration);
    assert(!placeByName.has(declaration.name), `metric ${declaration.name} is declared once`);
    const width = declaration.type === "histogram" ? (declaration.buckets?.length ?? 0) + 2 : 1;
    const series = labelCombinations(declaration).map((labels, index) => ({
      labels,
      offset: next + index * width,
    }));
    next += series.length * width;
    const seriesByKey = new Map(series.map((one) => [seriesKey(declaration, one.labels), one]));
    placeByName.set(declaration.name, { declaration, series, seriesByKey });
  }
  return { placeByName, bankCells: Math.ceil(next / CACHE_LINE_CELLS) * CACHE_LINE_CELLS };
}

function checkDeclaration(declaration: MetricDeclaration): void {
  const { name, type, buckets } = declaration;
  assert(/^[a-z][a-z0-9_]*$/.test(name), `metric name ${name} is well formed`);
  assert(
    (type === "histogram") === (buckets !== undefined),
    `metric ${name} has buckets if and only if it is a histogram`,
  );
  const isAscending = buckets?.every((bound, at) => at === 0 || bound > (buckets[at - 1] ?? bound));
  assert(isAscending !== false, `metric ${name} has ascending buckets`);
  for (const [label, values] of Object.entries(declaration.labels ?? {})) {
    assert(
      new Set(values).size === values.length,
      `metric ${name} has distinct values for label ${label}`,
    );
  }
}

function labelCombinations(declaration: MetricDeclaration): MetricLabels[] {
  let combinations: MetricLabels[] = [{}];
  for (const [label, values] of Object.entries(declaration.labels ?? {})) {
    combinations = combinations.flatMap((labels) =>
      values.map((value) => ({ ...labels, [label]: value })),
    );
  }
  return combinations;
}

/**
 * Returns the lookup key of a series. A missing or extra label produces a key that matches no
 * series.
 */
function seriesKey(declaration: MetricDeclaration, labels: MetricLabels): string {
  const names = Object.keys(declaration.labels ?? {});
  const extra = Object.keys(labels).length - names.length;
  return JSON.stringify([extra, ...names.map((name) => labels[name] ?? null)]);
}

/**
 * Slots per 64-byte cache line. Two writers sharing a line would be an order of magnitude slower.
 */
const CACHE_LINE_CELLS = 8;
