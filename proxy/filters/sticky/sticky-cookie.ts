/** Reads and writes the cookie that binds a client to a machine. */
import { tagOf } from "../../../routing/pick/steering.ts";
import type { RuleRequest } from "../../../routing/rules/rule-request.ts";

export class StickyCookie {
  readonly #name: string;
  readonly #attributes: string;

  /** Empty `attributes` select the defaults. */
  constructor(name: string, attributes: string) {
    this.#name = name;
    this.#attributes = attributes;
  }

  read(request: RuleRequest): { machineTag: number; region: string } | null {
    const [, tag, region = ""] = VALUE.exec(request.cookie(this.#name) ?? "") ?? [];
    return tag === undefined ? null : { machineTag: Number.parseInt(tag, 36), region };
  }

  /** Returns the value of the `Set-Cookie` header for a machine. */
  write(
    machine: { readonly machineId: string; readonly region: string },
    isHttps: boolean,
  ): string {
    const tag = tagOf(machine.machineId).toString(36);
    const withRegion = `${tag}.${machine.region.toLowerCase()}`;
    const value = VALUE.test(withRegion) ? withRegion : `${tag}.`;
    return `${this.#name}=${value}; ${this.#attributesFor(isHttps)}`;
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

/** The machine's tag and its region. */
const VALUE = /^([0-9a-z]{1,6})\.([\w.-]{0,64})$/;
