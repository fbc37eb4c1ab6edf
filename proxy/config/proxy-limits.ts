/** The keys of `[proxy]` that limit the time, size and attempts of requests. */
import { z } from "zod";
import { milliseconds, wholeNumber } from "#replica/config-fields.ts";
import { WITHIN_BUDGET } from "./memory-budget-key.ts";

export const timeouts = {
  connect_timeout_ms: milliseconds
    .default(1_000)
    .describe(
      "Timeout for one connection to a machine, including TLS. The edge extends it by twice" +
        " the round-trip time to the machine. If no other machine is left to try, the edge" +
        " retries those that timed out for the rest of `proxy.connect_total_timeout_ms`.",
    ),
  response_timeout_ms: milliseconds
    .default(60_000)
    .describe(
      "Timeout for a machine's response headers, measured from when the complete request" +
        " has been sent. When it expires, the client gets 504.",
    ),
  idle_timeout_ms: milliseconds
    .default(75_000)
    .describe(
      "How long an idle client connection stays open between requests. A higher value keeps" +
        " more connections open, and a lower one makes clients reconnect more often.",
    ),
  head_timeout_ms: milliseconds
    .default(10_000)
    .describe(
      "Timeout for receiving a request's headers, measured from their first byte (408). It" +
        " also applies to the TLS handshake and the PROXY protocol header. With a higher" +
        " value, slow attackers can hold connections for longer. With a lower one, clients on" +
        " poor networks fail.",
    ),
  connect_total_timeout_ms: milliseconds
    .default(5_000)
    .describe(
      "Total time that one request may spend on connecting, over all attempts. Time in the queue and time" +
        " spent waiting for a response do not count.",
    ),
  body_timeout_ms: milliseconds
    .default(60_000)
    .describe(
      "A request is aborted if its body or its response body makes no progress for this" +
        " long, because the sender stops sending or the client stops reading. With a higher" +
        " value, dead transfers hold connections for longer. A lower one aborts responses" +
        " that pause, such as event streams.",
    ),
  tunnel_idle_timeout_ms: milliseconds
    .default(600_000)
    .describe(
      "A tunnel, such as a WebSocket or a TCP connection, is closed after this long without data in either" +
        " direction. Quiet tunnels must send pings more often than this.",
    ),
  upstream_idle_timeout_ms: milliseconds
    .default(50_000)
    .describe(
      "How long an idle connection to a machine stays in the pool. If the machine announces" +
        " a shorter timeout (`Keep-Alive: timeout=5`), the connection is closed one second" +
        " before that. The edge learns the timeout of a machine that announces none, and" +
        " sends no POST or upload on a connection that may be about to close.",
    ),
};

export const limits = {
  head_bytes_max: z
    .int()
    .min(1_024, "at least 1024")
    .max(1_048_576, "at most 1 MiB")
    .default(32_768)
    .describe(
      "Maximum size of a message's start line and headers, in bytes. Larger requests get" +
        " 431, and larger responses 502. A higher value lets each client use more memory. A" +
        " lower one rejects requests with large cookies.",
    ),
  header_lines_max: z
    .int()
    .min(10, "at least 10")
    .max(1_000, "at most 1000")
    .default(100)
    .describe(
      "Maximum number of header lines in a message. Requests with more get 431, and" +
        " responses 502. A higher value lets one request use more CPU time.",
    ),
  target_bytes_max: z
    .int()
    .min(64, "at least 64")
    .max(65_536, "at most 65536")
    .default(8_192)
    .describe(
      "Maximum size of a request's path and query together, in bytes. Longer ones get 414." +
        " Machines may have a lower limit of their own.",
    ),
  body_bytes_max: wholeNumber
    .default(1_073_741_824)
    .describe("Maximum size of a request body in bytes. Larger bodies get 413. 0 means no limit."),
  body_bytes_per_second_min: wholeNumber
    .default(240)
    .describe(
      "Minimum upload rate of a client connection, measured over 30 seconds and only until the" +
        " response starts. Slower requests get 408. 0 disables the check. With a higher" +
        " value, clients on slow networks fail. With a lower one, slow attackers can hold" +
        " connections for longer.",
    ),
  response_bytes_per_second_min: wholeNumber
    .default(240)
    .describe(
      "Minimum rate at which a client must read a response that is waiting for it, measured" +
        " over 30 seconds, or ten minutes with the relaxed `limit_profile`. Slower clients are disconnected" +
        " (`CLIENT_BODY_STALLED`). A client that has kept up may pause for `proxy.body_timeout_ms`." +
        " 0 disables the check.",
    ),
  connections_max: z
    .int()
    .min(1, "at least 1")
    .default(20_000)
    .describe(
      "Maximum number of client connections across all threads. Further connections are" +
        " closed as they arrive. Patina uses a lower limit if the host does not have enough" +
        ` file descriptors; see docs/operations/running.md#file-descriptors-and-memory.${WITHIN_BUDGET}`,
    ),
  connections_per_client_max: wholeNumber
    .default(2_000)
    .describe(
      "Maximum number of connections from one client, meaning an IPv4 address or an IPv6" +
        " /64. Further connections get 503, or are closed if they use TLS. 0 means no limit." +
        " Trusted proxies are exempt. A low value can reject users who share an address." +
        " The default is at most half of the default `proxy.connections_max`.",
    ),
  requests_per_connection_max: z
    .int()
    .min(1, "at least 1")
    .default(100_000)
    .describe(
      "Maximum number of requests on one client connection. The last response has" +
        " `Connection: close`. A lower value makes clients reconnect, and possibly move to" +
        " another edge, more often.",
    ),
};

export const draining = {
  drain_timeout_ms: milliseconds
    .default(30_000)
    .describe(
      "How long to wait for requests in flight when the edge stops or is upgraded. Requests" +
        " that take longer are aborted. During an upgrade, idle HTTP/1.1 connections stay" +
        " open for two thirds of this time. A relay that an upgrade replaces gets an hour, unless" +
        " this key is set.",
    ),
  drain_wait_ms: wholeNumber
    .max(86_400_000, "at most a day")
    .default(1_000)
    .describe(
      "Grace period at the start of a shutdown, during which new TCP connections are still" +
        " accepted, idle ones stay open, and responses have `Connection: close`. It is skipped" +
        " if no connection is open. Set it longer than your load balancer needs to notice a" +
        " failing readiness probe, or clients will run into closed connections.",
    ),
};

export const attempts = {
  attempts_max: z
    .int()
    .min(1, "at least 1")
    .max(20, "at most 20")
    .default(4)
    .describe(
      "Maximum number of machines to try for one request. With a higher value, more" +
        " requests succeed when machines are down. With a lower one, clients get an error" +
        " sooner.",
    ),
};
