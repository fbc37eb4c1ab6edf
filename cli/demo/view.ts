/**
 * Renders the demo's output. On a terminal, it prints a scrolling log above a live table of the
 * traffic and the current step. With `--once`, or when stdout is not a terminal, it prints plain
 * lines.
 */
import { styleText } from "node:util";
import Table from "cli-table3";
import { createLogUpdate } from "log-update";
import { request } from "undici";
import { visibleText } from "#base/text/visible-text.ts";
import type { Traffic } from "./load.ts";
import type { Platform } from "./platform.ts";
import type { Step, StepResult, TourListener } from "./tour.ts";
import { wrapText } from "./wrap-text.ts";

interface ViewOptions {
  /** Prints only plain lines, without the live table. */
  readonly isPlain: boolean;
  /** Number of hosts that are started before the first step. */
  readonly hosts: number;
  readonly steps: number;
}

export class View implements TourListener {
  readonly #options: ViewOptions;
  readonly #startedMs = performance.now();
  readonly #update = createLogUpdate(process.stdout);
  #timer: NodeJS.Timeout | null = null;
  /** The platform and its traffic, or null until the traffic has started. */
  #running: { platform: Platform; traffic: () => Iterable<Traffic> } | null = null;
  readonly #rateByPop = new Map<string, { sent: number; atMs: number; perSecond: number }>();
  /** Values read from each edge's metrics. An unreachable edge has no entry. */
  readonly #figuresByPop = new Map<string, { members: string; machines: string }>();
  #isPolling = false;
  #hostsReady = 0;
  /** The activity shown in the status line. Its text is empty between activities. */
  #now: { readonly text: string; readonly sinceMs: number };
  #stepNumber = 0;

  constructor(options: ViewOptions) {
    this.#options = options;
    this.#now = { text: "", sinceMs: this.#startedMs };
    if (options.isPlain) return;
    this.#timer = setInterval(() => this.#redraw(), REDRAW_INTERVAL_MS);
  }

  /** Shows this traffic in the live table. */
  follow(platform: Platform, traffic: () => Iterable<Traffic>): void {
    this.#running = { platform, traffic };
  }

  /** Removes the live table. Plain lines can still be printed afterwards. */
  stop(): void {
    if (this.#timer) clearInterval(this.#timer);
    this.#timer = null;
    this.#update.clear();
    this.#update.done();
  }

  /** Shows an activity that is not a step of the tour. */
  phase(text: string): void {
    this.#now = { text, sinceMs: performance.now() };
    if (this.#options.isPlain) this.line(`${text} ...`);
    else this.#redraw();
  }

  /** Prints a line that is never redrawn, wrapped to the terminal's width. */
  line(text: string): void {
    this.#print(wrapText(text, widthOf()));
  }

  /** Prints an event with the time since the demo started. */
  event(line: string): void {
    const at = `${((performance.now() - this.#startedMs) / 1000).toFixed(1).padStart(5)} s  `;
    const [first = "", ...more] = wrapText(line, widthOf() - at.length);
    const indent = " ".repeat(at.length);
    this.#print([`${styleText("dim", at)}${first}`, ...more.map((one) => `${indent}${one}`)]);
  }

  hostReady(name: string): void {
    this.#hostsReady += 1;
    this.event(`${name} is ready (${this.#hostsReady} of ${this.#options.hosts})`);
  }

  begins({ title, happens, watch }: Step): void {
    this.#stepNumber += 1;
    const headline = `Step ${this.#stepNumber} of ${this.#options.steps}: ${title}`;
    this.#now = { text: `Running step ${this.#stepNumber}`, sinceMs: performance.now() };
    this.#print(["", ...wrapText(headline, widthOf()).map((line) => styleText("bold", line))]);
    for (const line of [happens, `Expect: ${watch}`]) this.#indented(line);
  }

  ended({ facts, faults }: StepResult): void {
    const seconds = `${((performance.now() - this.#now.sinceMs) / 1000).toFixed(1)} s`;
    for (const fact of facts) this.#indented(`- ${fact}`);
    for (const fault of faults) this.#indented(`- ${fault}`, "red");
    const hasPassed = faults.length === 0;
    const mark = hasPassed ? styleText("green", "ok") : styleText("red", "FAILED");
    this.#print([`  ${mark}, ${seconds}`]);
    this.#now = { text: "", sinceMs: performance.now() };
  }

  #indented(text: string, colour?: "red"): void {
    const indent = text.startsWith("- ") ? ["  ", "    "] : ["  ", "  "];
    const lines = wrapText(text, widthOf() - 4);
    this.#print(
      lines.map((line, at) => `${indent[Math.min(at, 1)]}${styleText(colour ?? [], line)}`),
    );
  }

  #print(lines: readonly string[]): void {
    const text = lines.join("\n");
    if (this.#timer === null) {
      process.stdout.write(`${text}\n`);
      return;
    }
    this.#update.persist(text);
    this.#redraw();
  }

  #redraw(): void {
    const { text, sinceMs } = this.#now;
    // Skip the frame, because it would end with an empty line, which log-update miscounts.
    if (text === "") return;
    const width = widthOf();
    const seconds = ((performance.now() - sinceMs) / 1000).toFixed(0);
    const status = wrapText(`${text} ... ${seconds} s`, width);
    this.#update(
      [
        "",
        ...(this.#running === null ? [] : [this.#table(this.#running, width)]),
        ...status.map((line) => styleText("cyan", line)),
      ].join("\n"),
    );
  }

  #table(
    { platform, traffic }: { platform: Platform; traffic: () => Iterable<Traffic> },
    width: number,
  ): string {
    const all = [...traffic()];
    const isWide = width >= WIDE_COLUMNS;
    if (isWide) void this.#pollMetrics(platform, all);
    const head = ["edge", "city", "served by", "median", "requests/s", "failed"];
    const table = new Table({
      head: [...head, ...(isWide ? ["listens on", "members", "machines"] : [])].map((word) =>
        styleText("dim", word),
      ),
      style: { head: [], border: [], "padding-left": 0, "padding-right": 2 },
      chars: NO_LINES,
    });
    for (const one of all) {
      const { httpPort, place } = platform.host(one.pop);
      const failed = one.total.failed + one.total.refused;
      const figures = this.#figuresByPop.get(one.pop);
      table.push([
        one.pop,
        place.city,
        visibleText(one.lastMachineId),
        `${one.medianMs().toFixed(0)} ms`,
        this.#rateOf(one),
        failed === 0 ? "0" : styleText("yellow", String(failed)),
        ...(isWide
          ? [`127.0.0.1:${httpPort}`, figures?.members ?? "-", figures?.machines ?? "-"]
          : []),
      ]);
    }
    const dashboard = `${styleText("dim", "Dashboard:")} ${platform.dashboardUrl}`;
    return `${table.toString()}\n${dashboard}\n${styleText("dim", "Its token:")} ${platform.token}\n`;
  }

  /** Returns the request rate, measured over intervals of about one second. */
  #rateOf({ pop, total }: Traffic): number {
    const nowMs = performance.now();
    const before = this.#rateByPop.get(pop) ?? { sent: total.sent, atMs: nowMs, perSecond: 0 };
    const passedMs = nowMs - before.atMs;
    const isDue = passedMs >= RATE_PERIOD_MS;
    const perSecond = Math.round(((total.sent - before.sent) * 1000) / passedMs);
    const next = isDue ? { sent: total.sent, atMs: nowMs, perSecond } : before;
    this.#rateByPop.set(pop, next);
    return next.perSecond;
  }

  /** Reads the member and machine counts from each edge's metrics. */
  async #pollMetrics(platform: Platform, traffic: readonly Traffic[]): Promise<void> {
    if (this.#isPolling) return;
    this.#isPolling = true;
    await Promise.all(
      traffic.map(async ({ pop }) => {
        const text = await metricsOf(platform.host(pop).metricsPort);
        if (text === null) {
          this.#figuresByPop.delete(pop);
          return;
        }
        this.#figuresByPop.set(pop, {
          members: /^patina_swim_members (\d+)/m.exec(text)?.[1] ?? "-",
          machines: /^patina_route_machines (\d+)/m.exec(text)?.[1] ?? "-",
        });
      }),
    );
    this.#isPolling = false;
  }
}

/** Returns the terminal's width, or Infinity if stdout is not a terminal. */
function widthOf(): number {
  return process.stdout.isTTY ? process.stdout.columns || 80 : Infinity;
}

/** Fetches an edge's metrics. Returns null if the edge is unreachable. */
async function metricsOf(port: number): Promise<string | null> {
  try {
    const response = await request(`http://127.0.0.1:${port}/metrics`, {
      headersTimeout: 1_000,
      bodyTimeout: 1_000,
    });
    return await response.body.text();
  } catch (error) {
    // The edge is starting or restarting.
    if (error instanceof Error) return null;
    throw error;
  }
}

const REDRAW_INTERVAL_MS = 250;
const RATE_PERIOD_MS = 1_000;
/** Minimum terminal width at which the table also shows each edge's address and metrics. */
const WIDE_COLUMNS = 110;
const BORDER_NAMES =
  "top top-mid top-left top-right bottom bottom-mid bottom-left bottom-right left left-mid mid mid-mid" +
  " right right-mid middle";
const NO_LINES = Object.fromEntries(BORDER_NAMES.split(" ").map((place) => [place, ""]));
