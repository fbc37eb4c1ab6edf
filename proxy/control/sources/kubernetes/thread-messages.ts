/** The messages between the replica's thread and the Kubernetes source's thread. */
import type { KubernetesConfig } from "../../../config/kubernetes-section.ts";
import type { ObjectStore } from "./object-store.ts";
import type { HostFacts } from "./translator-settings.ts";

export interface ThreadData {
  readonly config: KubernetesConfig;
  readonly host: HostFacts;
}

export interface StoreCall {
  readonly method: keyof ObjectStore;
  readonly args: readonly unknown[];
}

export interface Report {
  readonly isLeader: boolean;
  readonly objects: number;
  readonly problems: readonly string[];
}

export type FromThread =
  | ({ readonly type: "call"; readonly id: number } & StoreCall)
  | ({ readonly type: "report" } & Report)
  | { readonly type: "stopped" };

export type ToThread =
  | { readonly type: "result"; readonly id: number; readonly value: unknown }
  | { readonly type: "error"; readonly id: number; readonly text: string }
  /** The replica has caught up with its peers. */
  | { readonly type: "synced" }
  /** With `isLeaving`, the thread releases the Lease. Otherwise the next process continues to hold it. */
  | { readonly type: "stop"; readonly isLeaving: boolean };
