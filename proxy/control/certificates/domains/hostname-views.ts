/**
 * Describes hostnames to their owners. To the stored records it adds the DNS records to create, and the
 * state `pending`, which is not stored because it applies before any edge knows the hostname.
 */
import type { Replica } from "#replica/replica.ts";
import type { CertificateBackend, HostnameView } from "../../../certificates/certificate-types.ts";
import type { HostnamePage } from "../../../certificates/hostname-list.ts";
import { LETS_ENCRYPT } from "../../../config/acme-section.ts";
import { ReadPacer } from "../../apps/tokens/read-pacer.ts";
import { readFacts } from "../acme/hostname-facts.ts";
import type { PlatformSettings } from "./platform-settings.ts";
import { RenewalLimits } from "./renewal-limits.ts";

interface HostnameViewsOptions {
  readonly backend: Pick<CertificateBackend, "get" | "list">;
  readonly query: Replica["query"];
  readonly readSettings: () => Promise<PlatformSettings | null>;
}

/** In each method, `owner` is the app of an app token, which sees only that app's hostnames. */
export class HostnameViews {
  readonly renewals = new RenewalLimits();
  readonly #options: HostnameViewsOptions;
  readonly #pacer = new ReadPacer();

  constructor(options: HostnameViewsOptions) {
    this.#options = options;
  }

  /** Returns null if the hostname has neither a certificate nor a state. */
  async get(hostname: string, owner?: string): Promise<HostnameView | null> {
    const { backend, readSettings } = this.#options;
    const settings = await readSettings();
    const [view = null] = await this.#pace(owner, async () =>
      this.#complete([await backend.get(hostname)], settings, owner),
    );
    return view;
  }

  async list(
    page: HostnamePage,
    owner?: string,
  ): Promise<{ certificates: HostnameView[]; next: string | null }> {
    const { backend, readSettings } = this.#options;
    const { app = owner } = page;
    if (app !== (owner ?? app)) return { certificates: [], next: null };
    const settings = await readSettings();
    return await this.#pace(owner, async () => {
      const stored = await backend.list({
        ...page,
        app,
        defaultTls: settings?.defaultTls ?? "off",
      });
      const next = stored[page.limit - 1]?.hostname ?? null;
      const views = await this.#complete(stored, settings, owner);
      const certificates = views.filter(
        ({ status }) => page.state === undefined || status?.state === page.state,
      );
      return { certificates, next };
    });
  }

  #pace<Value>(owner: string | undefined, read: () => Promise<Value>): Promise<Value> {
    return owner === undefined ? read() : this.#pacer.run(owner, read);
  }

  async #complete(
    views: readonly HostnameView[],
    settings: PlatformSettings | null,
    owner: string | undefined,
  ): Promise<HostnameView[]> {
    const { query } = this.#options;
    const names = views.map(({ hostname }) => hostname);
    const facts = await readFacts(query, policyOf(settings), names);
    const rows = await query({ sql: PUBLISHED, params: [JSON.stringify(names)] });
    const publishedAtMs = new Map(rows.map(([name, atMs]) => [name, Number(atMs)]));
    const reason = settings === null ? "no edge with an [acme] section has responded" : "";
    return views.flatMap((view, at) => {
      const { hostname, certificates } = view;
      if (owner !== undefined && facts[at]?.app !== owner) return [];
      const pending = { state: "pending", reason, since: publishedAtMs.get(hostname) ?? 0 };
      const status = view.status ?? (facts[at]?.isManaged ? pending : null);
      if (status === null && certificates.length === 0) return [];
      return { ...view, status, dns: { ...view.dns, ...recordsFor(hostname, settings) } };
    });
  }
}

/**
 * Returns what `readFacts` needs. With an empty `dns_command`, every wildcard is treated as obtainable, so a
 * name that it may cover is not reported as pending.
 */
function policyOf(settings: PlatformSettings | null): Parameters<typeof readFacts>[1] {
  return {
    default_tls: settings?.defaultTls ?? "off",
    directory: settings?.isLetsEncrypt ? LETS_ENCRYPT : "",
    dns_command: settings?.hasDnsAccess ? [] : undefined,
  };
}

/** Returns both alternatives, because a name such as `example.co.uk` does not show that it is an apex. */
function recordsFor(
  name: string,
  settings: PlatformSettings | null,
): Pick<HostnameView["dns"], "subdomain" | "apex"> {
  const { target = null, addresses = [] } = settings ?? {};
  const direct = addresses.map((value) => ({
    type: value.includes(":") ? "AAAA" : "A",
    name,
    value,
  }));
  const alias = (type: string) =>
    target === null || target === name ? [] : [{ type, name, value: target }];
  const canHaveCname = alias("CNAME").length > 0 && name.split(".").length > 2;
  const apex = direct.length > 0 ? direct : alias("ALIAS");
  return { subdomain: canHaveCname ? alias("CNAME") : apex, apex };
}

const PUBLISHED = `SELECT hostname, updated_at FROM patina_hostnames
  WHERE hostname IN (SELECT value FROM json_each(?))`;
