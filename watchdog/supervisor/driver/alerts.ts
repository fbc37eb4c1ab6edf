/**
 * Delivers alerts as one JSON line on stderr and as a POST to a webhook. `AlertOutbox` makes the
 * decisions. This driver posts them, persists the queue and counters in the state
 * directory, and logs lost alerts.
 *
 * It runs in the supervisor, which outlives a stuck edge. Nothing waits for a post, so a hanging
 * webhook times out without affecting anything else.
 */
import type { IncomingMessage } from "node:http";
import { renameDamaged, writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { createOutboundAgent, loadDefaultTrust, transportFor } from "#base/net/outbound.ts";
import { serialTask } from "#base/serial-task.ts";
import { readStateFileSync } from "#base/state-file.ts";
import {
  severityOf,
  type AlertInput,
  AlertOutbox,
  type AlertOutput,
  type AlertState,
  NO_ALERTS,
  type PostOutcome,
  readAlertState,
} from "../../core/alert-outbox.ts";
import { alertFile } from "../../driver/alert-file.ts";
import type { Alert, AlertKind } from "../../types.ts";
import type { AlertRules } from "../supervisor-config.ts";
import { MachineLoop } from "../../machine-loop.ts";

interface AlertOptions {
  /**
   * Loggers by severity (2 is critical, 3 is error). Duplicates and lost alerts are logged as
   * warnings on the latter.
   */
  readonly logs: Readonly<Record<2 | 3, Logger>>;
  readonly stateFolder: string;
  /** Name of this host in the webhook's body. */
  readonly hostName: string;
  readonly rules: AlertRules;
}

export class Alerts {
  readonly #options: AlertOptions;
  readonly #outbox: AlertOutbox;
  readonly #loop: MachineLoop<AlertInput, AlertOutput>;
  #raised = 0;
  /** The most recent write of the state file. */
  #saving: Promise<void> = Promise.resolve();
  /** Called when the queue is empty, to wake up `settle`. */
  #onEmpty: () => void = () => undefined;

  constructor(options: AlertOptions) {
    const { hostName, rules } = options;
    this.#options = options;
    // An alert may be about a stalled disk, so the CA files are read now.
    if (/^https:/i.test(rules.webhook ?? "")) loadDefaultTrust();
    const config = {
      isPosted: rules.webhook !== null,
      host: hostName,
      attemptsMax: rules.attemptsMax,
      retryFirstMs: rules.retryFirstMs,
      retryMaxMs: rules.retryMaxMs,
      queuedMax: rules.queuedMax,
      repeatMs: rules.repeatMs,
      nextRandom: Math.random,
    };
    this.#outbox = new AlertOutbox(config, readState(options));
    const perform = (output: AlertOutput): void => this.#perform(output);
    this.#loop = new MachineLoop(this.#outbox, perform, { keepsAlive: false });
    this.#loop.run({ kind: "tick" });
  }

  /** Logs the alert immediately and queues it for the webhook. */
  raise(alert: Alert): void {
    const time = new Date().toISOString();
    this.#raised += 1;
    const id = `${time.replaceAll(/[-:.]/g, "")}-${process.pid}-${this.#raised}`;
    this.#loop.run({ kind: "raise", alert, id, time });
  }

  /** Marks an alert's condition as cleared, so that its next occurrence is not a duplicate. */
  resolve(alertKind: AlertKind, subject: string): void {
    this.#loop.run({ kind: "resolved", alertKind, subject });
  }

  /**
   * Waits up to `limitMs` for the queue to empty before the process exits. The next supervisor
   * posts any remaining alerts.
   */
  async settle(limitMs: number): Promise<void> {
    const limit = new Promise<void>((resolve) => setTimeout(resolve, limitMs).unref());
    const quiet = new Promise<void>((resolve) => (this.#onEmpty = resolve));
    this.#notifyIfEmpty();
    await Promise.race([quiet, limit]);
    await Promise.race([this.#saving, limit]);
    this.#loop.stop();
  }

  #perform(output: AlertOutput): void {
    const { logs } = this.#options;
    switch (output.kind) {
      case "line": {
        const { kind, msg, fields } = output.alert;
        if (output.isRepeat) logs[3].warn?.(kind, msg, { ...fields, isRepeat: true });
        else logs[severityOf(output.alert)].error(kind, msg, fields);
        return;
      }
      case "post":
        void this.#post(output.id, output.body);
        return;
      case "lost": {
        const fields = { alert: output.id, problem: output.why };
        logs[3].warn?.("webhook-failed", "an alert could not be delivered to the webhook", fields);
        return;
      }
      case "save":
        this.#saving = this.#save();
        return this.#notifyIfEmpty();
    }
  }

  async #post(id: string, body: string): Promise<void> {
    const { webhook, timeoutMs } = this.#options.rules;
    const outcome = await post(webhook ?? "", body, timeoutMs);
    this.#loop.run({ kind: "posted", id, outcome });
  }

  /**
   * Persists the state. Changes made while a write is in progress are coalesced into one more
   * write.
   */
  readonly #save = serialTask(async () => {
    const file = alertFile(this.#options.stateFolder);
    try {
      await writeAtomically(file, `${JSON.stringify(this.#outbox.state)}\n`, { durable: false });
    } catch (error) {
      const fields = { file, error: errorText(error) };
      const msg =
        "the alert file could not be written; queued alerts will be lost if the supervisor exits";
      this.#options.logs[3].warn?.("alerts-not-saved", msg, fields);
    }
  });

  #notifyIfEmpty(): void {
    if (this.#outbox.state.waiting.length === 0) this.#onEmpty();
  }
}

/**
 * Loads the persisted state. A damaged file is renamed, and the loss of its queued alerts is
 * logged.
 */
function readState({ stateFolder, logs }: AlertOptions): AlertState {
  const file = alertFile(stateFolder);
  const onDamage = (error: Error): void => {
    const fields = { file, error: errorText(error) };
    logs[3].warn?.(
      "alerts-file-damaged",
      "the alert file is damaged and is being renamed to .damaged; its queued alerts are lost",
      fields,
    );
    tryRenameDamaged(file);
  };
  return readStateFileSync(file, readAlertState, { onDamage, onReadError: onDamage }) ?? NO_ALERTS;
}

function tryRenameDamaged(file: string): void {
  try {
    renameDamaged(file);
  } catch {
    // The next save overwrites the damaged file.
  }
}

/** Posts a JSON body, and follows no redirect. Never rejects. */
async function post(webhook: string, body: string, timeoutMs: number): Promise<PostOutcome> {
  try {
    const url = new URL(webhook);
    const options = {
      method: "POST",
      headers: { "content-type": "application/json", "user-agent": "patina" },
      agent: createOutboundAgent(url, { timeoutMs }),
      signal: AbortSignal.timeout(timeoutMs),
    };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      transportFor(url).request(url, options, resolve).on("error", reject).end(body);
    });
    response.destroy();
    const { statusCode: status = 0 } = response;
    const retryAfter = Number(response.headers["retry-after"]);
    const retryAfterMs = Number.isFinite(retryAfter) ? retryAfter * 1000 : null;
    return { status, retryAfterMs, problem: `the webhook responded with status ${status}` };
  } catch (error) {
    const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
    return { status: null, retryAfterMs: null, problem: errorText(cause) };
  }
}
