/**
 * Keeps removed edges off the connections between regions, in both directions. There is one instance per
 * data-plane thread. It checks each TLS handshake, and closes open connections when a removal arrives.
 */
import { X509Certificate } from "node:crypto";
import { pinOf } from "../../replica/driver/certificates/key-pin.ts";
import type { PeerCheck, PeerConnection } from "../tls/peer-check.ts";
import { RemovalStore } from "./removal-store.ts";

export class GatewayPeers {
  readonly #store: RemovalStore;
  readonly #keyByConnection = new Map<PeerConnection, string>();
  #removedKeys: ReadonlySet<string>;

  constructor(stateFolder: string, config: Parameters<RemovalStore["watch"]>[0]) {
    this.#store = new RemovalStore(stateFolder);
    this.#removedKeys = this.#store.keys;
    this.#store.watch(config, () => {
      this.#removedKeys = this.#store.keys;
      for (const [connection, key] of this.#keyByConnection) {
        if (this.#removedKeys.has(key)) connection.destroy();
      }
    });
  }

  readonly admit: PeerCheck = (connection, certificate) => {
    if (certificate === undefined) return false;
    const key = pinOf(new X509Certificate(certificate).publicKey);
    if (this.#removedKeys.has(key)) return false;
    this.#keyByConnection.set(connection, key);
    connection.on("close", () => this.#keyByConnection.delete(connection));
    return true;
  };

  close(): void {
    this.#store.close();
  }
}
