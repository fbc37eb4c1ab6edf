/** Provides the app settings that decide how requests reach a machine, so that its checks can do the same. */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import type { AppTls } from "../../../tls/upstream-tls.ts";

export interface AppUpstream {
  /** The setting `upstream_host`. */
  readonly host?: string | undefined;
  /** The setting `upstream_tls`. */
  readonly tls?: AppTls | undefined;
}

interface Options {
  /** Returns an app's `settings` column, which is empty if it has none. */
  readonly readColumn: (appId: string) => Promise<string>;
  readonly defaults: AppSettings;
  readonly onError: (error: unknown) => void;
}

interface Entry {
  upstream: Promise<AppUpstream>;
  /** When the last read finished, or Infinity while one is in progress. */
  readAtMs: number;
}

/** Caches the settings and updates them in the background, so that a stalled store delays no probe. */
export class AppUpstreams {
  readonly #options: Options;
  readonly #cached = new Map<string, Entry>();
  #sweepAtSize = 0;

  constructor(options: Options) {
    this.#options = options;
  }

  /** Calls `probe` with an app's settings. After a failure, the next probe gets the current ones. */
  async run(
    appId: string,
    probe: (app: AppUpstream) => Promise<string | null>,
  ): Promise<string | null> {
    const entry = this.#cached.get(appId) ?? this.#add(appId);
    const failure = await probe(await entry.upstream);
    const ageMs = performance.now() - entry.readAtMs;
    if (ageMs >= (failure === null ? AGE_MAX_MS : 0)) void this.#reload(appId, entry);
    return failure;
  }

  #add(appId: string): Entry {
    if (this.#cached.size >= this.#sweepAtSize) this.#sweep();
    const entry: Entry = { upstream: Promise.resolve({}), readAtMs: Infinity };
    entry.upstream = this.#reload(appId, entry);
    this.#cached.set(appId, entry);
    return entry;
  }

  /** Forgets the apps that are no longer probed. Doubling the size keeps the cost per app constant. */
  #sweep(): void {
    const oldestMs = performance.now() - UNUSED_MS;
    for (const [appId, { readAtMs }] of this.#cached)
      if (readAtMs < oldestMs) this.#cached.delete(appId);
    this.#sweepAtSize = 2 * this.#cached.size;
  }

  /** Never rejects. If the read fails, the entry keeps its settings. */
  async #reload(appId: string, entry: Entry): Promise<AppUpstream> {
    const { readColumn, defaults, onError } = this.#options;
    const previous = entry.upstream;
    entry.readAtMs = Infinity;
    try {
      const { stored } = APP_SETTINGS.decodeColumn(await readColumn(appId));
      const upstream = upstreamIn({ ...defaults, ...stored });
      entry.upstream = Promise.resolve(upstream);
      return upstream;
    } catch (error) {
      onError(error);
      return await previous;
    } finally {
      entry.readAtMs = performance.now();
    }
  }
}

/** Extracts the settings that decide how requests reach a machine from all of an app's settings. */
export function upstreamIn(all: Readonly<Record<string, unknown>>): AppUpstream {
  const { upstream_host = null, upstream_tls = null } = all;
  const { settings } = APP_SETTINGS.read({ upstream_host, upstream_tls });
  return { host: settings.upstream_host || undefined, tls: settings.upstream_tls };
}

/** Time for which passing checks can use outdated settings. */
const AGE_MAX_MS = 30_000;
/** Probes keep an entry much younger than this, unless their interval is as long. */
const UNUSED_MS = 600_000;
