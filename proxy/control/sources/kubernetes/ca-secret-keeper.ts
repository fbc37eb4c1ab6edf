/** Merges a running signer's CA directory with its Secret every few seconds. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { pause } from "#base/time-limit.ts";
import type { KubernetesConfig } from "../../../config/kubernetes-section.ts";
import type { ProblemBoard } from "../../monitoring/problems/problem-board.ts";
import { ApiClient, apiAccessOf } from "./api-client.ts";
import { CaSecret } from "./ca-secret.ts";

interface KeeperOptions {
  readonly config: KubernetesConfig;
  /** `NAMESPACE/NAME` of the Secret. */
  readonly key: string;
  readonly caDirectory: string;
  readonly board: Pick<ProblemBoard, "setSource">;
  readonly log: Logger;
}

/** Resolves once `signal` has aborted. Never rejects. */
export async function keepCaSecret(options: KeeperOptions, signal: AbortSignal): Promise<void> {
  const { config, key, caDirectory, board, log } = options;
  const client = new ApiClient(apiAccessOf(config));
  // Closing the client ends a request that is in progress.
  signal.addEventListener("abort", () => void client.close());
  const secret = new CaSecret(client, key, caDirectory);
  let shown: string | null = null;
  while (!signal.aborted) {
    const reason = await secret.sync().then(() => null, errorText);
    if (reason !== shown && !signal.aborted) {
      const text = `new regions, removals and revocations are not saved in the Secret ${key}: ${reason}`;
      if (reason !== null) log.warn?.("source-problem", text, { source: "kubernetes" });
      board.setSource("Kubernetes CA", { problems: [], warnings: reason === null ? [] : [text] });
    }
    shown = reason;
    await pause(PERIOD_MS, signal);
  }
}

/** The chart's pods run for twice this time after their deletion, so the last changes are saved. */
const PERIOD_MS = 5_000;
