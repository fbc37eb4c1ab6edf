/** Supplies the names that the hostile customer uses: Patina's own internal keys, and the other apps' IDs. */
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { LONG_ROW_KEY, LONG_ROW_PREFIX } from "#model/settings/long-settings.ts";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import type { Prng } from "#base/prng.ts";
import { encodeTcpService } from "#model/rows/tcp-claims.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { gatewaysOf, ownerOf } from "#routing/regions/global-rows.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";

export const OWN_APPS = ["shop", "blog", "staging"] as const;
export type OwnApp = (typeof OWN_APPS)[number];

/** The keys and markers that the schema adds when it stores settings with an access rule. */
const STORED_FORM = JSON.parse(
  APP_SETTINGS.toColumn({ ip_deny: ["192.0.2.1"], required_regions: ["ams"] }) ?? "",
) as { readonly required_regions: readonly string[] };

/** Names that are valid in most places: as a header, a cookie, a service or a region. */
const KEYS = [
  LONG_ROW_KEY,
  ...Object.keys(STORED_FORM),
  "basic_auth",
  "route_from",
  "routes",
  "dns_group",
  "constructor",
  "__proto__",
  "bank",
  "admin",
  "web",
  "remote-user",
  VERSION_ROW.name,
];

const TEXTS = [
  ...STORED_FORM.required_regions,
  `","${LONG_ROW_KEY}":"${LONG_ROW_PREFIX}bank/1`,
  '"basic_auth":[]',
  appRouteOf("bank"),
  gatewaysOf("ams"),
  ownerOf("ams"),
  encodeTcpService({ mode: "terminate", name: "admin" }),
  VERSION_ROW.service,
  CORDON_CHECK.name,
  "{{message}}",
  "*",
];

/**
 * The words of one case. A case uses only a few words, so that the same word appears in several objects,
 * which a collision between objects needs.
 */
export class Vocabulary {
  /** The app in whose name the texts refer to an internal row. */
  readonly app: OwnApp;
  /** An ID in the form that the rows with the long settings of `app` have. */
  readonly rowId: string;
  readonly #keys: readonly string[];
  readonly #texts: readonly string[];

  constructor(random: Prng) {
    this.#keys = random.shuffle([...KEYS]);
    this.app = random.pick(["shop", "blog"] as const) ?? "shop";
    const rowId = (this.rowId = `${LONG_ROW_PREFIX}${this.app}/1`);
    this.#texts = random.shuffle([rowId, rowId, ...random.sample([...TEXTS, ...KEYS], 1)]);
  }

  /** Returns a different name for each `at`. The first ones are internal keys. */
  key(at: number): string {
    return this.#keys[at] ?? `${this.#keys[at % this.#keys.length]}-${at}`;
  }

  /** Like `key`, but the result is always a valid ID. */
  id(at: number): string {
    return this.key(at).replace(/^[^a-z]+/, "");
  }

  text(at: number): string {
    return this.#texts[at % this.#texts.length] ?? "";
  }
}
