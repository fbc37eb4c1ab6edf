/** Reads and writes the cookie that binds a client to a machine. */
import type { RuleRequest } from "#routing/rules/rule-request.ts";
import { type MachineLabel, readLabel, type SessionMachine, writeLabel } from "./machine-label.ts";

export class StickyCookie {
  readonly #name: string;
  readonly #attributes: string;

  /** Empty `attributes` select the defaults. */
  constructor(name: string, attributes: string) {
    this.#name = name;
    this.#attributes = attributes;
  }

  read(request: RuleRequest): MachineLabel | null {
    return readLabel(request.cookie(this.#name) ?? "");
  }

  /** Returns the value of the `Set-Cookie` header for a machine. */
  write(machine: SessionMachine, isHttps: boolean): string {
    return `${this.#name}=${writeLabel(machine)}; ${this.#attributesFor(isHttps)}`;
  }

  /**
   * The cookie grants no access, so by default browsers may also send it with cross-site requests. They
   * accept `SameSite=None` only over HTTPS.
   */
  #attributesFor(isHttps: boolean): string {
    const attributes = this.#attributes || `Path=/; HttpOnly; SameSite=${isHttps ? "None" : "Lax"}`;
    const has = (pattern: RegExp): boolean =>
      attributes.split("; ").some((one) => pattern.test(one));
    // Browsers reject such cookies unless they are `Secure`.
    const needsSecure =
      /^__(?:host|secure)-/i.test(this.#name) || has(/^(?:samesite=none|partitioned)$/i);
    return needsSecure && !has(/^secure$/i) ? `${attributes}; Secure` : attributes;
  }
}
