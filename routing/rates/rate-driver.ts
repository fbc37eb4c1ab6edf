/** Runs `RateSharing` on the replica thread. It sets no timer while there is no usage to report. */
import { setTimeout as sleep } from "node:timers/promises";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { DirectMessages } from "#replica/types.ts";
import { type RateOutput, RateSharing, ROUND_MS } from "./rate-sharing.ts";
import { RateTable, type RateTablePlan } from "./rate-table.ts";

interface RateDriverOptions {
  readonly direct: DirectMessages;
  readonly rates: RateTablePlan;
  /** Must be the same clock that the data planes use. */
  readonly nowMs: () => number;
  readonly metrics: MetricWriter;
}

/** Starts sharing, and returns a function that stops it. */
export function shareRateLimits({ direct, rates, nowMs, metrics }: RateDriverOptions): () => void {
  const table = new RateTable(rates);
  const sharing = new RateSharing(table);
  const evictions = metrics.counter("patina_rate_limit_evictions_total");
  const counter = (result: string) =>
    metrics.counter("patina_rate_limit_messages_total", { result });
  const sent = counter("sent");
  const received = counter("received");
  const malformed = counter("malformed");
  table.onEviction = () => evictions.add();
  let isStopped = false;

  function send(outputs: readonly RateOutput[]): void {
    for (const { target, payload } of outputs) if (direct.send(target, TOPIC, payload)) sent.add();
  }

  async function runRound(): Promise<void> {
    await Atomics.waitAsync(table.signal, 0, 0).value;
    await sleep(ROUND_MS, undefined, { ref: false });
    if (isStopped) return;
    send(sharing.round(direct.members(), nowMs()));
    void runRound();
  }

  const stopListening = direct.listen(TOPIC, (sender, payload) => {
    const responses = sharing.receive(sender, payload, nowMs());
    (responses === null ? malformed : received).add();
    send(responses ?? []);
  });
  void runRound();
  return () => {
    isStopped = true;
    stopListening();
    Atomics.notify(table.signal, 0);
  };
}

const TOPIC = "rates";
