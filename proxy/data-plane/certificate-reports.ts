/**
 * Lets the control plane see which certificate the HTTPS listener would serve for a name, and notifies it of
 * the routed names that clients have requested in vain.
 */
import { callTopic, eventTopic, type ThreadBus } from "../threads/thread-bus.ts";
import type { TlsAcceptorOptions } from "../tls/tls-acceptor.ts";

/** No certificate has matched a server name for which the routing table has an app. */
export const NAME_UNMATCHED = eventTopic<string>("name-unmatched");
/** Returns the PEM chain that matches a server name, or null if none does. */
export const FIND_SERVED_CHAIN = callTopic<string, string | null>("served-chain");

export class CertificateReports {
  readonly #bus: ThreadBus;
  readonly #appOf: (name: string) => string;
  readonly #namesByApp = new Map<string, Set<string>>();
  #windowEndMs = 0;

  /** `appOf` returns "" for a name that has no route. */
  constructor(bus: ThreadBus, appOf: (name: string) => string) {
    this.#bus = bus;
    this.#appOf = appOf;
  }

  /** Responds to `FIND_SERVED_CHAIN`. One thread of the process calls this. */
  serve({ certificates, stored }: Pick<TlsAcceptorOptions, "certificates" | "stored">): void {
    this.#bus.serve(FIND_SERVED_CHAIN, async (name) => {
      const found = certificates.choiceFor(name) ?? (await stored?.find(name));
      return found?.[0]?.chain ?? null;
    });
  }

  /** The rate is limited for each app, because a wildcard hostname routes any name that a client invents. */
  readonly onUnmatched = (name: string): void => {
    const app = this.#appOf(name);
    if (app === "") return;
    const nowMs = performance.now();
    if (nowMs >= this.#windowEndMs) {
      this.#windowEndMs = nowMs + WINDOW_MS;
      this.#namesByApp.clear();
    }
    if (this.#namesByApp.size >= APPS_MAX) return;
    const names = this.#namesByApp.getOrInsertComputed(app, () => new Set());
    if (names.size >= NAMES_MAX || names.has(name)) return;
    names.add(name);
    this.#bus.publish(NAME_UNMATCHED, name);
  };
}

const WINDOW_MS = 5_000;
const APPS_MAX = 100;
const NAMES_MAX = 3;
