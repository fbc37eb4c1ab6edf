/** Counters of the transport. Every dropped packet, datagram or stream is counted exactly once. */
export interface TransportStats {
  packetsSent: number;
  packetsReceived: number;
  bytesSent: number;
  bytesReceived: number;
  /** Packets dropped because they are truncated or not QUIC. */
  packetsMalformed: number;
  /** Packets for an unknown connection. */
  packetsUnknown: number;
  /** Packets that the QUIC backend rejected, for example for a protocol violation. */
  packetsRefused: number;
  /** Packets dropped by fault injection. */
  packetsLostOnPurpose: number;
  versionNegotiationsSent: number;
  statelessResetsSent: number;
  /** Replies to unknown packets that the rate limit suppressed. */
  statelessRepliesHeldBack: number;
  /** Errors reported by the UDP socket, such as an unreachable network. */
  socketErrors: number;
  datagramsSent: number;
  datagramsReceived: number;
  datagramBytesSent: number;
  datagramBytesReceived: number;
  /** Datagrams dropped because the target is unreachable or in backoff, or the queue is full. */
  datagramsDropped: number;
  /** Datagrams dropped because they do not fit in a packet. */
  datagramsTooLarge: number;
  uniStreamsSent: number;
  uniStreamsFailed: number;
  uniStreamsAccepted: number;
  /** Bytes sent on unidirectional streams, including length prefixes. */
  uniBytesSent: number;
  /** Payload bytes received on unidirectional streams. */
  uniBytesReceived: number;
  /** Streams that were aborted because of a reset, a truncated frame or a limit. */
  streamsBroken: number;
  biStreamsAccepted: number;
  dials: number;
  dialsFailed: number;
  handshakesAccepted: number;
  handshakesFailed: number;
  /** Incoming connections rejected because of the connection or handshake limit. */
  connectionsRefused: number;
  /** Established outgoing connections that failed or were closed by `forget`. */
  connectionsLost: number;
}

export function createStats(): TransportStats {
  return {
    packetsSent: 0,
    packetsReceived: 0,
    bytesSent: 0,
    bytesReceived: 0,
    packetsMalformed: 0,
    packetsUnknown: 0,
    packetsRefused: 0,
    packetsLostOnPurpose: 0,
    versionNegotiationsSent: 0,
    statelessResetsSent: 0,
    statelessRepliesHeldBack: 0,
    socketErrors: 0,
    datagramsSent: 0,
    datagramsReceived: 0,
    datagramBytesSent: 0,
    datagramBytesReceived: 0,
    datagramsDropped: 0,
    datagramsTooLarge: 0,
    uniStreamsSent: 0,
    uniStreamsFailed: 0,
    uniStreamsAccepted: 0,
    uniBytesSent: 0,
    uniBytesReceived: 0,
    streamsBroken: 0,
    biStreamsAccepted: 0,
    dials: 0,
    dialsFailed: 0,
    handshakesAccepted: 0,
    handshakesFailed: 0,
    connectionsRefused: 0,
    connectionsLost: 0,
  };
}
