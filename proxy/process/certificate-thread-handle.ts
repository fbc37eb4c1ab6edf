/**
 * The main thread's handle on the certificate lookup thread. If the thread crashes, it is restarted,
 * and the data planes serve their cached certificates in the meantime.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { ExpirySurvey } from "../certificates/expiry-check.ts";
import type { PatinaConfig } from "../config/config.ts";
import { stopThread } from "./threads/data-plane-threads.ts";
import { RestartingWorker } from "../threads/restarting-worker.ts";

export interface CertificateThreadData {
  readonly config: PatinaConfig;
  readonly keyFile: string;
  /** The memory of the `LogLevelCell` that all threads share. */
  readonly logLevel: SharedArrayBuffer;
  /** Holds 0 while the thread must only load its code, and 1 afterwards. */
  readonly isActive: Int32Array;
}

/** The constructor starts the thread, which reads no file until `activate` is called. */
export class CertificateThreadHandle {
  readonly #thread: RestartingWorker;
  readonly #isActive = new Int32Array(new SharedArrayBuffer(4));

  constructor(data: Omit<CertificateThreadData, "isActive">, log: Logger, metrics: MetricWriter) {
    this.#thread = new RestartingWorker({
      name: "certificates",
      entry: new URL("./threads/certificate-thread.ts", import.meta.url),
      data: { ...data, isActive: this.#isActive } satisfies CertificateThreadData,
      onStarted: (worker) => {
        worker.on("message", ({ counts, firstExpiryMs }: ExpirySurvey) => {
          for (const [validity, count] of Object.entries(counts)) {
            metrics.gauge("patina_stored_certificates", { validity }).set(count);
          }
          metrics
            .gauge("patina_stored_certificate_expiry_seconds")
            .set(Math.floor(firstExpiryMs / 1_000));
        });
      },
      onCrashed: (error, waitMs) => {
        const text = `the certificate lookup thread crashed and is being restarted: ${errorText(error)}`;
        log.error("certificate-thread-lost", text, { waitMs });
      },
    });
  }

  activate(): void {
    Atomics.store(this.#isActive, 0, 1);
    Atomics.notify(this.#isActive, 0);
  }

  async stop(): Promise<void> {
    await stopThread(this.#thread.release(), { deadlineMs: 0, leave: false });
  }
}
