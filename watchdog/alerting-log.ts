/**
 * Logger for the threads of an edge (proxy) process. It writes log lines to stderr and sends alerts
 * to the supervisor.
 *
 * An error whose event name is an alert kind goes to the supervisor instead of stderr. The
 * supervisor logs it, posts it to the webhook and deduplicates it, because several threads may
 * raise the same alert.
 */
import { type Logger, type LoggerOptions, createLogger } from "#base/logger.ts";
import { ALERT_KINDS } from "./core/alert-outbox.ts";
import { alertLine } from "./core/pipe-messages.ts";
import type { AlertKind } from "./types.ts";
import { writeLogLine, writeText } from "./write-line.ts";
import { conditionWriter } from "./process-conditions.ts";

interface AlertingLogOptions extends Pick<LoggerOptions, "level" | "fields"> {
  /**
   * File descriptor of the pipe to the supervisor. If null, all errors are written as ordinary log
   * lines.
   */
  readonly beatFd: number | null;
}

export function createAlertingLog({ beatFd, ...options }: AlertingLogOptions): Logger {
  const log = createLogger({ ...options, nowMs: () => Date.now(), write: writeLogLine });
  const cluster = options.fields?.["cluster"];
  return {
    conditions: conditionWriter(cluster === "global"),
    error: (event, msg, fields = {}) => {
      const alert =
        typeof cluster === "string"
          ? { msg: `${cluster} cluster: ${msg}`, fields: { ...fields, cluster } }
          : { msg, fields };
      const isSent = beatFd !== null && isKind(event) && sendAlert(beatFd, event, alert);
      if (!isSent) log.error(event, msg, fields);
    },
    get warn() {
      return log.warn;
    },
    get info() {
      return log.info;
    },
    get debug() {
      return log.debug;
    },
    get trace() {
      return log.trace;
    },
    with: (fields) =>
      createAlertingLog({ ...options, beatFd, fields: { ...options.fields, ...fields } }),
  };
}

function sendAlert(
  beatFd: number,
  kind: AlertKind,
  { msg, fields }: { readonly msg: string; readonly fields: Readonly<Record<string, unknown>> },
): boolean {
  // The subject defaults to the cluster. Otherwise one replica's alert would suppress the other's
  // as a duplicate.
  const named = fields[ALERT_KINDS[kind].subject ?? "cluster"];
  const subject = typeof named === "string" ? named : "";
  const { severity } = ALERT_KINDS[kind];
  return (
    writeText(beatFd, `${alertLine({ kind, subject, msg, fields, severity })}\n`) === "written"
  );
}

function isKind(event: string): event is AlertKind {
  return Object.hasOwn(ALERT_KINDS, event);
}
