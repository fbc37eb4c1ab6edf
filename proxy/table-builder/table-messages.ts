/**
 * Messages between the main thread and the thread that builds the routing table. They contain only
 * plain data and ports.
 */
import type { MessagePort } from "node:worker_threads";
import type { Statement } from "#replica/types.ts";
import type { TableQuery } from "./edge-query.ts";
import type { WakeRequest } from "#routing/autostart/autostart-client.ts";
import type { QuarantineState } from "#routing/quarantine/quarantine.ts";
import type { TableUpdate } from "../data-plane/updates.ts";
import type { TableInit } from "./table-worker.ts";

/** Identifies a source of rows: the regional replica or the global cluster's replica. */
export type SourceName = "replica" | "global";

/** A message from the main thread to the thread that builds the routing table. */
export type TableCommand =
  | { readonly kind: "update"; readonly update: TableUpdate }
  | { readonly kind: "follow"; readonly storePort: MessagePort; readonly source: SourceName }
  /** After a handover, the thread forwards wake requests to the next process. */
  | WakeRequest
  /** The thread responds with an `answer` or `refused` event that has the same ID. */
  | { readonly kind: "call"; readonly id: number; readonly call: TableCall };

/** A remote call to the thread that builds the routing table. See the methods of `TableClient`. */
export type TableCall =
  | ({ readonly name: "begin"; readonly quarantine: QuarantineState } & TableInit)
  | { readonly name: "caughtUp"; readonly orHeld: boolean; readonly source: SourceName }
  | { readonly name: "ask"; readonly question: TableQuery }
  | { readonly name: "pause"; readonly source: SourceName }
  | { readonly name: "startSaving" | "saveNow" | "stopSaving" | "followSaves" | "stop" };

/** A message from the thread that builds the routing table to the main thread. */
export type TableThreadEvent =
  | { readonly kind: "answer"; readonly id: number; readonly value: unknown }
  | {
      readonly kind: "refused";
      readonly id: number;
      readonly code: string;
      readonly message: string;
    }
  | { readonly kind: "superseded"; readonly ids: readonly string[] }
  | { readonly kind: "cautionEnded" }
  | { readonly kind: "publishGlobal"; readonly statements: readonly Statement[] }
  | { readonly kind: "failed"; readonly code: string; readonly message: string };
