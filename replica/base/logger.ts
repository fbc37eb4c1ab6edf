/**
 * Structured logger that writes one JSON line per event: `level`, `time`, `event` and `msg`,
 * followed by the event's fields.
 *
 * The method of a disabled level is `undefined`, so `log.debug?.(...)` does not evaluate its
 * arguments. The logger has no stream or clock of its own. The code that creates it supplies both.
 */

import { visibleJson } from "./text/visible-text.ts";
import type { ConditionSink } from "./condition-sink.ts";

/**
 * Log levels, most severe first. `error` means that an operator must act. `warn` means that service
 * is degraded but will recover by itself.
 */
export type LogLevel = "error" | "warn" | "info" | "debug" | "trace";

/** Fields of a log line. Field names include their unit, as in `rttMs` and `changesetBytes`. */
export type LogFields = Readonly<Record<string, unknown>>;

/** Logs one event. `event` is a stable kebab-case name, and `msg` is the human-readable message. */
type LogFunction = (event: string, msg: string, fields?: LogFields) => void;

/** A logger with one method per level. The methods of disabled levels are undefined. */
export interface Logger {
  readonly error: LogFunction;
  readonly warn?: LogFunction | undefined;
  readonly info?: LogFunction | undefined;
  readonly debug?: LogFunction | undefined;
  readonly trace?: LogFunction | undefined;
  /** The list for `raiseCondition`. It is absent outside an edge or an agent. */
  readonly conditions?: ConditionSink | undefined;
  /** Returns a child logger that adds `fields` to every line. */
  with(fields: LogFields): Logger;
}

export interface LoggerOptions {
  readonly level: LogLevel | LogLevelCell;
  /** Writes one complete line, including its newline. */
  readonly write: (line: string, level: LogLevel) => void;
  /** Returns the wall-clock time in milliseconds. */
  readonly nowMs: () => number;
  readonly fields?: LogFields;
  readonly conditions?: ConditionSink | undefined;
}

/**
 * A log level in shared memory, so that it can be changed at runtime for all threads of a process.
 */
export class LogLevelCell {
  readonly #at: Int32Array;

  /**
   * Takes either an initial level, or the `buffer` of an instance in another thread to share its
   * level.
   */
  constructor(source: LogLevel | SharedArrayBuffer) {
    const isBuffer = typeof source !== "string";
    this.#at = new Int32Array(isBuffer ? source : new SharedArrayBuffer(4));
    if (!isBuffer) this.set(source);
  }

  /** The shared memory to pass to another thread. */
  get buffer(): SharedArrayBuffer {
    return this.#at.buffer as SharedArrayBuffer;
  }

  /** Index of the current level in `LEVELS`. */
  get index(): number {
    return Atomics.load(this.#at, 0);
  }

  /** Changes the level immediately for every logger that shares it. */
  set(level: LogLevel): void {
    Atomics.store(this.#at, 0, LEVELS.indexOf(level));
  }
}

/** Creates a logger that writes lines synchronously and in order. */
export function createLogger(options: LoggerOptions): Logger {
  const { level } = options;
  const cell = typeof level === "string" ? new LogLevelCell(level) : level;
  const base = options.fields ?? {};
  const writer =
    (level: LogLevel): LogFunction =>
    (event, msg, fields) => {
      const time = new Date(options.nowMs()).toISOString();
      const line = { level, time, event, msg, ...base, ...fields };
      options.write(`${visibleJson(JSON.stringify(line, jsonSafe))}\n`, level);
    };
  const error = writer("error");
  const warn = writer("warn");
  const info = writer("info");
  const debug = writer("debug");
  const trace = writer("trace");
  const from = (at: number, log: LogFunction): LogFunction | undefined =>
    cell.index >= at ? log : undefined;
  return {
    conditions: options.conditions,
    error,
    get warn() {
      return from(1, warn);
    },
    get info() {
      return from(2, info);
    },
    get debug() {
      return from(3, debug);
    },
    get trace() {
      return from(4, trace);
    },
    with: (fields) => createLogger({ ...options, level: cell, fields: { ...base, ...fields } }),
  };
}

/** All log levels, most severe first. Also used to validate the config and flags. */
export const LEVELS: readonly LogLevel[] = ["error", "warn", "info", "debug", "trace"];

function jsonSafe(_key: string, value: unknown): unknown {
  if (typeof value === "bigint") return value.toString();
  if (value instanceof Error) return value.message;
  return value;
}
