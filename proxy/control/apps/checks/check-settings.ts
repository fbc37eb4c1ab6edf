/**
 * Chooses the TLS settings and response limits for health checks.
 *
 * An edge uses the same ones as for its requests. A worker host does not know the config of the edges, so
 * it accepts more than they do: a check that is too strict would take a healthy machine out of service.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { CheckProbe } from "./check-probe.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { HeadLimits } from "../../../http/core/request-head.ts";
import { type ReloadingTls, watchMachineTls } from "../../../tls/reloading-tls.ts";
import {
  type AppTls,
  createUpstreamTls,
  type UpstreamTls,
  upstreamTlsOfApp,
} from "../../../tls/upstream-tls.ts";

export interface CheckSettingsOptions {
  readonly proxy: PatinaConfig["proxy"];
  readonly isEdge: boolean;
  readonly log: Logger;
}

export class CheckSettings {
  readonly responseLimits: HeadLimits;
  readonly #options: CheckSettingsOptions;
  /** Undefined until the first TLS check. Most hosts never need it. */
  #verified: ReloadingTls | null | undefined;

  constructor(options: CheckSettingsOptions) {
    const { proxy, isEdge } = options;
    this.#options = options;
    this.responseLimits = {
      headBytesMax: Math.max(proxy.head_bytes_max, isEdge ? 0 : WORKER_HEAD_BYTES_MAX),
      headerLinesMax: Math.max(proxy.header_lines_max, isEdge ? 0 : WORKER_HEADER_LINES_MAX),
      targetBytesMax: proxy.target_bytes_max,
    };
  }

  /** `hostHeader` is the check's own Host header, which provides the SNI name if nothing else does. */
  tlsFor(probe: CheckProbe, hostHeader: string | undefined, ofApp?: AppTls): UpstreamTls {
    if (probe.isUpstreamTls && ofApp !== undefined) {
      const tls = upstreamTlsOfApp(ofApp);
      // The system's CAs on a worker host can differ from those on the edges.
      return this.#options.isEdge || tls.trust !== null ? tls : { ...tls, skipsVerification: true };
    }
    const isVerified = probe.isUpstreamTls && probe.skipsVerification !== true;
    if (isVerified) {
      if (this.#verified === undefined) this.#verified = this.#readVerified();
      if (this.#verified !== null) return this.#verified.current;
    }
    const configured = isVerified ? this.#options.proxy.upstream_tls.server_name : undefined;
    const name = configured ?? probe.serverName ?? hostHeader?.replace(/:\d+$/, "");
    return { ...createUpstreamTls(null, name), skipsVerification: true };
  }

  /** Returns null if this host cannot know how edges verify machines. */
  #readVerified(): ReloadingTls | null {
    const { proxy, isEdge, log } = this.#options;
    if (!isEdge && proxy.upstream_tls.ca_file === undefined) return null;
    try {
      return watchMachineTls(proxy.upstream_tls, log);
    } catch (error) {
      // A worker host may have the same config as the edges, but lack the CA file that it names.
      const text = `${errorText(error)}; health checks will not verify certificates`;
      log.warn?.("check-ca-unreadable", text);
      return null;
    }
  }
}

/** Response head limit on worker hosts: four times the default for edges. */
const WORKER_HEAD_BYTES_MAX = 131_072;
/**
 * Header line limit on worker hosts: the highest value that an edge can be configured to accept.
 */
const WORKER_HEADER_LINES_MAX = 1_000;
