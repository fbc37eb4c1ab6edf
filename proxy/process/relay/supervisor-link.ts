/** Sends a relay process's beats, log lines and other messages to its supervisor, without ever blocking. */
import { CONDITIONS } from "#model/conditions/declarations.ts";
import { createLogger, type Logger, type LogLevel, type LogLevelCell } from "#base/logger.ts";
import { RELAY_BEAT_MS, type RelayEvent } from "#watchdog/relay-messages.ts";
import { conditionWriter } from "#watchdog/process-conditions.ts";
import { writeLogLine } from "#watchdog/write-line.ts";

export class SupervisorLink {
  #unsent = 0;
  #beatAtMs = 0;

  /** Drops the message if the supervisor has died, or has stopped reading. */
  send(event: RelayEvent): void {
    if (!process.connected || (this.#unsent >= UNSENT_MAX && event.kind !== "beat")) return;
    this.#unsent += 1;
    // A failed write means that the supervisor has died, which the `disconnect` event reports.
    process.send?.(event, () => (this.#unsent -= 1));
  }

  beat(): void {
    this.#beatAtMs = performance.now();
    if (this.#unsent < 2 * UNSENT_MAX) this.send({ kind: "beat" });
  }

  /** Sends a beat from inside a long event-loop iteration, such as a burst of handshakes. */
  beatIfDue(): void {
    if (performance.now() - this.#beatAtMs > RELAY_BEAT_MS) this.beat();
  }

  createLog(level: LogLevelCell): Logger {
    const log = createLogger({
      level,
      nowMs: () => Date.now(),
      fields: { process: "relay" },
      conditions: conditionWriter(false),
      write: (line, severity) => this.#write(line, severity),
    });
    // The agent raises this process's conditions again, and logs them as alerts.
    const error: Logger["error"] = (event, msg, fields) => {
      if (!Object.hasOwn(CONDITIONS, event)) log.error(event, msg, fields);
    };
    return Object.create(log, { error: { value: error } }) as Logger;
  }

  #write(line: string, level: LogLevel): void {
    if (process.connected) this.send({ kind: "log", line, level });
    else writeLogLine(line, level);
  }
}

/** Bounds the memory of the queue. Beats have as much again, so that other messages cannot displace them. */
const UNSENT_MAX = 10_000;
