/** The messages with which a thread that has no database finds out whether a peer has a successor. */
import { eventTopic } from "../threads/thread-bus.ts";

/** A peer has presented this verified DER certificate. */
export const PEER_SEEN = eventTopic<Uint8Array>("relay-peer-seen");
/** A later host or copy has superseded the certificate with this SHA-256 fingerprint. */
export const PEER_SUPERSEDED = eventTopic<string>("relay-peer-superseded");
/** The replica's thread has started or has learned of a move, and needs the certificates of earlier peers. */
export const PEERS_WANTED = eventTopic<null>("relay-peers-wanted");
