/** A logger whose conditions and events a test can read. */
import { createLogger, type Logger } from "#base/logger.ts";
import { ConditionTable } from "./condition-table.ts";
import { ConditionWriter } from "./condition-writer.ts";
import type { ConditionCode } from "./declarations.ts";

export class ConditionsFixture {
  nowMs = 0;
  /** How far the wall clock is ahead of `nowMs`. */
  offsetMs = 0;
  readonly table = new ConditionTable();
  readonly events: string[] = [];
  readonly log = this.logOf(0);

  logOf(threadId: number): Logger {
    const nowMs = () => this.nowMs;
    const wallMs = () => this.nowMs + this.offsetMs;
    return createLogger({
      level: "info",
      nowMs,
      write: (line) => void this.events.push((JSON.parse(line) as { event: string }).event),
      conditions: new ConditionWriter({
        table: this.table,
        threadId,
        isGlobal: false,
        nowMs,
        wallMs,
      }),
    });
  }

  codes(): ConditionCode[] {
    return this.table.list(this.nowMs).map(({ code }) => code);
  }

  messages(): string[] {
    return this.table
      .list(this.nowMs)
      .flatMap(({ instances }) => instances.map(({ message }) => message));
  }
}
