/**
 * Defines the messages of the uplink, and validates those of a restricted host. See
 * docs/internals/uplink.md. Machine IDs in messages never contain the host's name, so a host cannot refer
 * to another host's machine.
 */
import { attributeRows } from "#model/rows/service-attributes.ts";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { joinVia } from "#model/rows/service-via.ts";
import type { StoredMachine } from "#replica/replica.ts";
import type { ActorId } from "#replica/types.ts";
import type { AutostartMessage } from "#routing/autostart/autostart-message.ts";
import { type EdgeGoal, readGoal } from "../../apps/objects/drain/drain-message.ts";
import type { DrainResult } from "../../apps/objects/drain/machine-drains.ts";
import { type AppDifferences, type AppQuery, readAppQuery } from "./app-comparison.ts";
import { type AppRequests, readAppRequests } from "./app-requests.ts";
import type { UpdateResult } from "./core/machine-mirror.ts";
import type { MemberAddress, Offer } from "./core/member-choice.ts";

/** The TLS application protocol. A change that older peers cannot ignore needs a new one. */
export const UPLINK_PROTOCOL = "patina-uplink/1";

export type HostMessage =
  | {
      readonly kind: "hello";
      readonly nonce: string;
      readonly instance: string;
      readonly hasRelay?: true;
      /** See `CopyDetector`. */
      readonly isCopy?: true;
      readonly isResuming?: true;
      /** Only members of 0.8 read this, and they require it for `patina grants approve`. */
      readonly canDescribe?: true;
    }
  /** `machine` is null for a delete. */
  | {
      readonly kind: "machine";
      readonly seq: number;
      readonly id: string;
      readonly machine: unknown;
    }
  | { readonly kind: "listed" }
  | { readonly kind: "pong"; readonly nonce: string }
  | { readonly kind: "drain"; readonly id: string; readonly goal?: EdgeGoal | undefined }
  | { readonly kind: "autostart"; readonly edge: ActorId; readonly message: AutostartMessage }
  /** Requests a `reached`. */
  | { readonly kind: "reach" }
  /** Replaces the host's source problems. */
  | { readonly kind: "problems"; readonly problems: readonly HostProblem[] }
  /** Requests a `compared`. */
  | { readonly kind: "compare"; readonly seq: number; readonly query: AppQuery }
  /** `requests` is null if the host has sent malformed ones. */
  | { readonly kind: "described"; readonly seq: number; readonly requests: AppRequests | null }
  | { readonly kind: "leave" };

export interface HostProblem {
  readonly message: string;
  /** The only app that the problem concerns, if that is known. */
  readonly app?: string | undefined;
}

export type MemberMessage =
  | ({
      readonly kind: "offer";
      readonly nonce: string;
      readonly member: string;
    } & Offer)
  | {
      readonly kind: "welcome";
      /** Only hosts of 0.8 read this, and they require it. */
      readonly canApprove: true;
    }
  /** Requests a `described`, optionally for only one app and its auth app. */
  | { readonly kind: "describe"; readonly seq: number; readonly app?: string | undefined }
  /** `differences` is null if the member cannot read its database. */
  | { readonly kind: "compared"; readonly seq: number; readonly differences: AppDifferences | null }
  /** `isCutOff` is true if the cluster has other members, and none has responded since the `reach`. */
  | { readonly kind: "reached"; readonly isCutOff: boolean }
  /** Precedes the end of the connection. */
  | {
      readonly kind: "rejected";
      readonly reason: string;
      readonly redirect?: string | undefined;
      readonly isDuplicate?: true;
    }
  /** Whether any edge can connect to the host's relay at this address. */
  | { readonly kind: "relayTested"; readonly address: string; readonly isReachable: boolean }
  | {
      readonly kind: "cluster";
      readonly members: readonly MemberAddress[];
      readonly edges: readonly NamedEdge[];
      /** The signers that the member knows. */
      readonly signers?: readonly string[] | undefined;
      /** The edges to dial. Only an outbound-only host receives them. */
      readonly relays?: readonly EdgeRelay[] | undefined;
    }
  | { readonly kind: "ping"; readonly nonce: string; readonly isImpaired: boolean }
  | ({ readonly kind: "result" } & UpdateResult)
  /** The grants have changed, so the host must send its rejected machines again. */
  | { readonly kind: "retry" }
  /** Removals in their JSON form, which the host must verify. Only a host with a relay receives them. */
  | { readonly kind: "removals"; readonly removals: readonly string[] }
  /** `result` is null if the machine is not cordoned in the cluster. */
  | { readonly kind: "drained"; readonly id: string; readonly result: DrainResult | null }
  | { readonly kind: "autostart"; readonly edge: ActorId; readonly message: AutostartMessage };

export interface EdgeRelay {
  readonly name: string;
  /** The `IP:PORT` of the edge's relay. */
  readonly address: string;
}

export type NamedEdge = readonly [name: string, actorId: ActorId];

/** Maximum number of a host's `drain` messages that have no response yet. */
export const DRAINS_MAX = 16;
/** A message costs one unit of the host's allowance, and another for each of these many bytes. */
export const BYTES_PER_UNIT = 256;
/** Maximum number of a host's source problems that its member shows, and the maximum length of each. */
export const PROBLEMS_MAX = 5;
export const PROBLEM_LENGTH_MAX = 400;

/** Returns a copy that has only the known fields, or null if the message is malformed or unknown. */
export function readHostMessage(value: unknown): HostMessage | null {
  if (!isObject(value)) return null;
  const { kind, nonce, instance, seq, id, machine, edge, message } = value;
  switch (kind) {
    case "hello":
      return isToken(nonce) && isToken(instance)
        ? {
            kind,
            nonce,
            instance,
            ...(value["hasRelay"] === true && { hasRelay: true }),
            ...(value["isCopy"] === true && { isCopy: true }),
            ...(value["isResuming"] === true && { isResuming: true }),
          }
        : null;
    case "machine":
      return Number.isSafeInteger(seq) && isId(id) ? { kind, seq: Number(seq), id, machine } : null;
    case "listed":
    case "reach":
    case "leave":
      return { kind };
    case "pong":
      return isToken(nonce) ? { kind, nonce } : null;
    case "drain":
      return isId(id) ? { kind, id, goal: readGoal(value["goal"]) } : null;
    case "problems":
      return { kind, problems: readProblems(value["problems"]) };
    case "compare": {
      const query = readAppQuery(value["query"]);
      return query && Number.isSafeInteger(seq) ? { kind, seq: Number(seq), query } : null;
    }
    case "described":
      return {
        kind,
        seq: Number.isSafeInteger(seq) ? Number(seq) : 0,
        requests: readAppRequests(value["requests"]),
      };
    case "autostart": {
      const read = readAutostart(message);
      return isToken(edge) && read !== null ? { kind, edge, message: read } : null;
    }
    default:
      return null;
  }
}

/** Returns the `machine` of a message. It omits the definitions of checks, which can contain secrets. */
export function printMachine(machine: StoredMachine): unknown {
  const attributes = attributeRows(machine.services);
  return {
    app: machine.appId,
    state: machine.state,
    version: machine.version,
    ...(attributes.length > 0 && { server_names: attributes }),
    services: machine.services.map(({ name, protocol, softLimit, hardLimit, ...target }) => {
      const address = joinVia(target);
      return { name, address, protocol, soft_limit: softLimit, hard_limit: hardLimit };
    }),
    checks: machine.checks.map(({ service, name, status }) => ({ service, name, status })),
    cordoned: machine.cordonedAtMs !== undefined,
    updated_at: machine.updatedAtMs,
  };
}

/** Returns whether a value is a machine ID that the API accepts. */
export function isId(value: unknown): value is string {
  return typeof value === "string" && OBJECT_ID.test(value);
}

function readProblems(value: unknown): HostProblem[] {
  if (!Array.isArray(value)) return [];
  return value.slice(0, PROBLEMS_MAX).flatMap((problem: unknown) => {
    if (!isObject(problem)) return [];
    const { message, app } = problem;
    if (typeof message !== "string") return [];
    const text = visibleText(message.slice(0, PROBLEM_LENGTH_MAX)).slice(0, PROBLEM_LENGTH_MAX);
    return [{ message: text.toWellFormed(), app: isId(app) ? app : undefined }];
  });
}

/** Accepts only the messages that a worker host sends. An edge's messages would start or stop machines. */
function readAutostart(value: unknown): AutostartMessage | null {
  if (!isObject(value)) return null;
  const { kind, machineId, round } = value;
  if (!isId(machineId)) return null;
  if (kind === "starting" || kind === "ready" || kind === "refused") return { kind, machineId };
  const isPoll = kind === "poll" && Number.isSafeInteger(round);
  return isPoll ? { kind, machineId, round: Number(round) } : null;
}

function isToken(value: unknown): value is string {
  return typeof value === "string" && /^[\w-]{1,36}$/.test(value);
}
