import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { type Flow, SendScheduler } from "./send-scheduler.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test.each([250, 1_250, 12_500])(
  "on a line of %d bytes per ms, a page passes 20 downloads, which still fill the line",
  (bytesPerMs) => {
    const line = new Line(bytesPerMs);
    const downloads = Array.from({ length: 20 }, () => line.send(Infinity));
    line.run(10_000);
    const page = line.send(2_000);
    line.run(60);
    expect(page.burstBytes).toBe(2_000);
    expect(line.queuedBytes).toBeLessThan(60 * bytesPerMs);
    const sent = downloads.map(({ burstBytes }) => burstBytes);
    expect(sent.reduce((sum, bytes) => sum + bytes)).toBeGreaterThan(0.98 * 10_000 * bytesPerMs);
    expect(Math.min(...sent)).toBeGreaterThan(0.5 * Math.max(...sent));
    expect(line.scheduler.isCongested).toBe(true);
  },
);

test("a download continues while small responses would fill the line", () => {
  const line = new Line(250);
  const download = line.send(Infinity);
  line.run(1_000);
  const before = download.burstBytes;
  for (let count = 0; count < 100; count += 1) line.send(30_000);
  line.run(1_000);
  expect(download.burstBytes).toBeGreaterThan(before);
});

/** A queue that drains at a fixed rate in virtual time. */
class Line {
  queuedBytes = 0;
  readonly scheduler = new SendScheduler(() => this.queuedBytes);
  readonly #bytesPerMs: number;

  constructor(bytesPerMs: number) {
    this.#bytesPerMs = bytesPerMs;
  }

  send(totalBytes: number): Flow {
    const flow: Flow = {
      burstBytes: 0,
      writable: () => {
        const bytes = Math.min(this.scheduler.allow(flow), totalBytes - flow.burstBytes);
        this.scheduler.spend(flow, bytes);
        this.queuedBytes += bytes;
        if (flow.burstBytes < totalBytes) this.scheduler.enqueue(flow);
      },
    };
    flow.writable();
    return flow;
  }

  run(durationMs: number): void {
    for (let ms = 0; ms < durationMs; ms += 1) {
      this.queuedBytes = Math.max(0, this.queuedBytes - this.#bytesPerMs);
      vi.advanceTimersByTime(1);
    }
  }
}
