/**
 * The JSON messages between an edge or agent process and the relay processes, which the supervisor
 * forwards. A retired relay can be of another version, so fields may only be added, and both sides ignore
 * a kind that they do not know.
 */
import type { RaisedCondition } from "#model/conditions/condition-table.ts";
import type { LogLevel } from "#base/logger.ts";
import type { MetricLabels } from "#base/shared-memory/metric-slots.ts";
import type { Place } from "#routing/types.ts";
import type { NamedService } from "../../relay/protocol.ts";
import type { EdgeList } from "../../relay/topics.ts";

/** The response of the topic `UPLINK_ENTRANCE`. */
export interface UplinkEntrance {
  readonly path: string;
  readonly header: string;
}

/** Timeout of `findUplink`. By then, the relay has closed the connection that needed the response. */
export const UPLINK_WAIT_MS = 2_000;

export type ToRelay =
  /** The state that the threads of one process would share in memory. It precedes a complete list. */
  | { readonly kind: "host"; readonly listeners: readonly Place[]; readonly logLevel: LogLevel }
  | {
      readonly kind: "services";
      readonly isComplete: boolean;
      readonly byMachine: readonly (readonly [string, readonly NamedService[]])[];
    }
  | ({ readonly kind: "edges" } & EdgeList)
  | { readonly kind: "peerSuperseded"; readonly fingerprint: string }
  | { readonly kind: "peersWanted" }
  | { readonly kind: "removal"; readonly directory: string; readonly text: string }
  /** The response to `findUplink`. */
  | {
      readonly kind: "uplink";
      readonly pid: number;
      readonly id: number;
      readonly entrance: UplinkEntrance;
    };

export type FromRelay =
  | { readonly kind: "servicesWanted" }
  /** `certificate` is DER in Base64. */
  | { readonly kind: "peerSeen"; readonly certificate: string }
  | { readonly kind: "findUplink"; readonly id: number; readonly ip: string }
  | RelayReport;

/** A relay's state. It is sent when it changes, and after each `host` message. */
export interface RelayReport {
  readonly kind: "report";
  /** The reasons why the relay is not listening, or null before its first attempt. */
  readonly problems: readonly string[] | null;
  readonly listeners: readonly Place[];
  readonly conditions: readonly RaisedCondition[];
  /** The value of each gauge, and the increase of each counter since the previous report. */
  readonly metrics: readonly {
    readonly name: string;
    readonly labels: MetricLabels;
    readonly value: number;
  }[];
}
