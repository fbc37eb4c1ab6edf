/** Selects and loads a QUIC backend. quiche's binding does not exist on every platform. */
import { errorText, PatinaError } from "#base/errors.ts";
import type { TransportCertificates } from "../../certificates/certificate-check.ts";
import { isAlpnMismatch } from "../connection-error.ts";
import type { Engine, EngineConnection } from "./engine.ts";
import { TRANSPORT_BACKEND } from "../errors.ts";
import { loadNgtcp2Binding, type Ngtcp2Binding } from "../ngtcp2-binding.ts";
import { createNgtcp2Engine } from "./ngtcp2-engine.ts";
import type { BackendOptions, TransportSettings } from "../options.ts";
import { loadQuiche } from "./quiche-binding.ts";
import { createQuicheEngine } from "./quiche-engine.ts";

/** Creates a backend for a set of certificates. Throws `TRANSPORT_TLS` if they are unusable. */
export type TlsBackend = (
  certificates: TransportCertificates,
  settings: TransportSettings,
) => Engine;

/** Loads the native code of the chosen TLS backend. Rejects with `TRANSPORT_BACKEND`. */
export async function loadTlsBackend(options: BackendOptions): Promise<TlsBackend> {
  const { backend = "auto", addonPath, log } = options;
  const faults: string[] = [];
  if (backend !== "ngtcp2") {
    try {
      const quiche = await loadQuiche(backend === "auto" && addonPath !== undefined, log);
      const primary: TlsBackend = (certificates, settings) =>
        createQuicheEngine(quiche, certificates, settings);
      return backend === "quiche" ? primary : withFallback(primary, options);
    } catch (thrown) {
      const [cause] = errorText(thrown).split("\n");
      const platform = `${process.platform}-${process.arch}`;
      faults.push(
        `the native binding of @matrixai/quic for ${platform} cannot be loaded (${cause})`,
      );
    }
  }
  if (backend !== "quiche") {
    try {
      const native = loadNgtcp2Binding(addonPath);
      if (faults.length > 0)
        log?.info?.("quiche-unavailable", `using ngtcp2, because ${faults[0]}`);
      return (certificates, settings) => createNgtcp2Engine(native, certificates, settings);
    } catch (thrown) {
      faults.push(errorText(thrown));
    }
  }
  const message = `gossip.quic_backend = "${backend}" is unavailable: ${faults.join(", and ")}`;
  throw new PatinaError(TRANSPORT_BACKEND, message);
}

/**
 * Returns whether a client may be Corrosion, after quiche has received its first packet. Either quiche has
 * rejected the ClientHello for its ALPN, or it has not read the transport parameters yet, because the
 * ClientHello continues in another packet. Patina's ClientHello always fits into one.
 */
export function mayLackAlpn(server: EngineConnection): boolean {
  const error = server.localError();
  if (error !== null) return isAlpnMismatch(error);
  return server.stats().recv > 0 && server.dgramMaxWritableLen() === null;
}

/** Adds ngtcp2 for peers that use no ALPN. It is loaded when the first such peer appears. */
function withFallback(primary: TlsBackend, { addonPath, log }: BackendOptions): TlsBackend {
  let native: Ngtcp2Binding | undefined;
  return (certificates, settings) => {
    let fallback: Engine | null | undefined;
    const createFallback = (): Engine | null => {
      try {
        native ??= loadNgtcp2Binding(addonPath);
        const engine = createNgtcp2Engine(native, certificates, settings).withoutAlpn();
        log?.info?.(
          "ngtcp2-loaded",
          "a peer may be a Corrosion node with TLS, which quiche cannot connect to;" +
            " connections with such peers use ngtcp2",
        );
        return engine;
      } catch (thrown) {
        log?.warn?.(
          "ngtcp2-unavailable",
          "a peer may be a Corrosion node with TLS, which only ngtcp2 can connect to, but " +
            errorText(thrown),
        );
        return null;
      }
    };
    return {
      ...primary(certificates, settings),
      withoutAlpn: () => (fallback === undefined ? (fallback = createFallback()) : fallback),
    };
  };
}
