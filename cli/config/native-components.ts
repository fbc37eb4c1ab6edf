/**
 * Checks the native components before a host starts. systemd and the container image bypass setup. An edge
 * that has a saved routing table becomes ready before it loads these components, so without this check the
 * supervisor would restart it forever.
 */
import { existsSync } from "node:fs";
import type { PatinaConfig } from "#proxy/config/config.ts";
import { requireBindings } from "#scripts/setup/bindings.js";
import { crsqlitePath, http3AddonPath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { SetupError } from "#scripts/setup/report.js";

/** Throws SetupError if a native component that every host needs is missing. */
export async function requireNativeComponents(): Promise<void> {
  await requireBindings();
  const extensions = { "cr-sqlite": crsqlitePath(), "SQL deadline": sqlDeadlinePath() };
  for (const [name, path] of Object.entries(extensions)) {
    if (existsSync(path)) continue;
    throw new SetupError(
      `the ${name} extension ${path} does not exist. To build it, run \`patina --version\` with` +
        " the same XDG_CACHE_HOME.",
    );
  }
}

/** Throws `TRANSPORT_BACKEND` if a replica in this config uses TLS and its QUIC backend cannot be loaded. */
export async function requireQuicBackends({ gossip, global }: PatinaConfig): Promise<void> {
  for (const { standalone, plaintext, quic_backend } of global
    ? [gossip, global.gossip]
    : [gossip]) {
    if (!standalone && !plaintext) await requireQuicBackend(quic_backend);
  }
}

/** Throws `TRANSPORT_BACKEND` if this TLS backend cannot be loaded. */
export async function requireQuicBackend(
  backend: PatinaConfig["gossip"]["quic_backend"],
): Promise<void> {
  const { loadTlsBackend } = await import("#replica/driver/quic/backends/backend-choice.ts");
  await loadTlsBackend({ backend, addonPath: http3AddonPath() });
}
