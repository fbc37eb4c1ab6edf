/**
 * Lets a gateway prove which app and settings have produced a response.
 *
 * Two regions can disagree about a hostname or its settings for a moment. The first edge would make that
 * moment last by storing the response, so it stores only responses whose proof matches its own state.
 *
 * The proof travels as a second `X-Request-Id` line. Edges of every version remove that header from the
 * responses that they receive, so no machine can forge a proof, and no client receives one.
 */
import { hash } from "node:crypto";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { FilterThread, RequestView, ResponseView } from "../../exchange/filter.ts";

/** Identifies the stored settings of each app. Unlike the merged ones, they are equal in all regions. */
export class SettingsDigests {
  readonly #thread: FilterThread;
  readonly #bySettings = new WeakMap<AppSettings, { column: string; digest: string | null }>();

  constructor(thread: FilterThread) {
    this.#thread = thread;
  }

  add(settings: AppSettings, column: string): void {
    this.#bySettings.set(settings, { column, digest: null });
  }

  /** Returns the app that owns a request's hostname, and its settings, if it has routed the request here. */
  routingAppOf(request: RequestView): string {
    if (request.isRoutedByHost) return "";
    const { hostApp } = request;
    const known = this.#bySettings.get(this.#thread.settingsOf(hostApp));
    return `${hostApp} ${known === undefined ? "" : (known.digest ??= digestOf(known.column))}`;
  }
}

/** The state by which an edge has routed and filtered a request. */
export interface Provenance {
  readonly app: string;
  readonly service: string;
  /** The digest of the app's settings. */
  readonly digest: string;
  /** The result of `routingAppOf`. */
  readonly routingApp: string;
}

export function addProof(response: ResponseView, provenance: Provenance): void {
  response.addHeader(HEADER, proofOf(provenance));
}

export function hasProof(response: ResponseView, provenance: Provenance): boolean {
  const proof = proofOf(provenance);
  // `headerValues` would also match a machine's `X_Request_Id`.
  return response.allEditedHeaders().some(([name, value]) => name === HEADER && value === proof);
}

export function digestOf(text: string): string {
  return hash("sha256", text, "base64url");
}

/** A request ID cannot contain a space, so a client cannot make a gateway echo this value. */
function proofOf({ app, service, digest, routingApp }: Provenance): string {
  // A rule can name the hostname's own app, which a gateway may then reach by the hostname.
  const other = routingApp.startsWith(`${app} `) ? "" : routingApp;
  return `cacheable ${digestOf(JSON.stringify([app, service, digest, other]))}`;
}

const HEADER = "x-request-id";
