/** Messages between the API thread and a worker thread that parses large request bodies. */
import type { ErrorRecord } from "../../store/errors.ts";
import type { BodyByKind, BodyTask } from "./body-tasks.ts";

/** Request to the worker to parse one body. */
export interface BodyRequest {
  readonly id: number;
  readonly task: BodyTask;
  /** The raw body. The buffer is transferred to the worker, not copied. */
  readonly body: ArrayBuffer;
}

/** The worker's response to the `BodyRequest` with the same `id`. */
export type BodyResponse =
  | { readonly kind: "read"; readonly id: number; readonly value: BodyByKind[BodyTask["kind"]] }
  /** The body is invalid, which is a client error. */
  | {
      readonly kind: "refused";
      readonly id: number;
      readonly status: number;
      readonly reason: string;
    }
  | { readonly kind: "failed"; readonly id: number; readonly error: ErrorRecord };
