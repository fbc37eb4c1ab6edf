/** Describes the failures of relay connections for operators. */

/** The failures that concern a host's relay as a whole, with their description and remedy. */
export const HOST_FAILURES: Readonly<Record<string, readonly [text: string, remedy: string]>> = {
  RELAY_UNREACHABLE: [
    "does not accept connections",
    "Start Patina there with `relay.mode` set, and allow TCP from this edge to that port in every firewall",
  ],
  RELAY_NO_SESSION: [
    "has no session to this edge",
    'Run `patina status` on that host, which names the cause, and check that this edge\'s `relay.mode` is not "off"',
  ],
  RELAY_STALLED: [
    "accepts connections, but does not finish the TLS handshake",
    "Check whether the network drops large packets, and lower the MTU of that host if so. Otherwise, run `patina status` there",
  ],
  RELAY_CLOSED: ["has closed the connection", "Run `patina status` on that host"],
  RELAY_PROTOCOL: [
    "is not running, although the port is open",
    'Set `relay.mode` on that host to "listen" or "on"',
  ],
  RELAY_IDENTITY: [
    "did not present a valid certificate of that host",
    "If the host has been replaced, delete its machines. Otherwise, run `patina tls renew` there, and check the clocks",
  ],
  RELAY_REJECTED: [
    "has rejected this host's certificate",
    "Only a host that has joined with `--role edge` can use relays. Check `patina hosts list` and the clocks",
  ],
  RELAY_NO_CERTIFICATE: [
    "needs a certificate from a signer, which this edge does not have",
    "Add this edge to the cluster with `patina join`",
  ],
};

/** The failures that concern one service. */
export const SERVICE_FAILURES: typeof HOST_FAILURES = {
  RELAY_NOT_PUBLISHED: [
    "its host does not publish this service",
    "Publish the machine again through the API or a source of that host, and not with SQL",
  ],
  RELAY_FORBIDDEN: [
    "its host does not allow this address",
    "Use a local address that is not one of Patina's listeners, and check `[routing]` on that host",
  ],
  RELAY_FULL: ["the relay has too many connections", "Run `patina status` on that host"],
  ECONNREFUSED: ["connection refused", "Start the app, and check that it listens on this address"],
  EHOSTUNREACH: [
    "its host cannot connect to it",
    "Check the published address, and the firewall of that host",
  ],
  ENOENT: ["the socket does not exist", "Start the app, and check the path of its socket"],
  EACCES: ["permission denied", "Give Patina's user write access to the socket"],
};
