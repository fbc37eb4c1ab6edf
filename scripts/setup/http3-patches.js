// @ts-check
/**
 * Patches the pinned sources of ngtcp2 and nghttp3, which are older than upstream's releases. Each
 * patch closes a defect that a peer can reach in Patina's use of the libraries. It relies on that
 * use, so it often differs from upstream's fix. docs/internals/releasing.md describes the review.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { SetupError } from "./report.js";

/**
 * @typedef {object} Patch
 * @property {string} file Name of a file in the library's `lib` directory.
 * @property {string} upstream Upstream commits that make the patch unnecessary.
 * @property {string} find Exact text to replace, with LF line endings.
 * @property {string} replace Replacement, in which `$&` stands for `find`.
 * @property {number} [count] Number of times that `find` must occur. The default is 1.
 */

/**
 * Applies patches to the files in `directory`. Throws SetupError if a patch does not apply exactly.
 * @param {string} directory
 * @param {readonly Patch[]} patches
 */
export function applyPatches(directory, patches) {
  for (const { file, upstream, find, replace, count = 1 } of patches) {
    const path = join(directory, file);
    const text = readFileSync(path, "utf8").replaceAll("\r\n", "\n");
    const matches = text.split(find).length - 1;
    if (matches !== count) {
      throw new SetupError(
        `a patch matches ${matches} places in ${file} instead of ${count}. Update it, or delete` +
          ` it if the sources contain upstream's ${upstream}.`,
      );
    }
    writeFileSync(path, text.replaceAll(find, replace));
  }
}

/** Failed assertions and memory errors, which would crash the process. @type {readonly Patch[]} */
const NGTCP2_CRASHES = [
  // ngtcp2 reports exceeded limits with two non-fatal errors, but its callers either assert that
  // every error is fatal or continue with a half-processed packet.
  {
    file: "ngtcp2_err.c",
    upstream: "18baa5b8 3f2f96c6 ae98eb0c",
    find: "return liberr < NGTCP2_ERR_FATAL",
    replace: "$& || liberr == NGTCP2_ERR_CONNECTION_ID_LIMIT || liberr == NGTCP2_ERR_INTERNAL",
  },
  // The same error would leak the new path validation.
  {
    file: "ngtcp2_conn.c",
    upstream: "18baa5b8",
    find: 'new migration has started");\n    rv = conn_abort_pv(conn, ts);',
    replace: "$& if (rv != 0) ngtcp2_pv_del(pv);",
  },
  // Two assertions fail near the largest packet number, so the upper half of the range is ignored.
  {
    file: "ngtcp2_conn.c",
    upstream: "67ff4fdc b33093ad",
    find: "hd.pkt_num > NGTCP2_MAX_PKT_NUM",
    replace: "$& / 2",
    count: 2,
  },
  // Closing a stream from a callback would free the reordered bytes that the callback is reading.
  {
    file: "ngtcp2_conn.c",
    upstream: "a2ccd168",
    find: "ngtcp2_strm_stop_buffering_reordered_data(strm);",
    replace: "",
  },
  // Frames after a CONNECTION_CLOSE would be processed in a state that their handlers do not expect.
  {
    file: "ngtcp2_conn.c",
    upstream: "2319ef53",
    find: "rv = conn_recv_connection_close(conn, &fr.connection_close);",
    replace: "$& if (rv == 0) rv = NGTCP2_ERR_DRAINING;",
    count: 3,
  },
  // A path's byte counters are copied during migrations. If they disagree, nothing is sent.
  {
    file: "ngtcp2_conn.c",
    upstream: "0da5bd9d efe1a2e5",
    find: "assert(dcid->bytes_recv * 3 >= dcid->bytes_sent);",
    replace: "if (dcid->bytes_sent > dcid->bytes_recv * 3) return 0;",
  },
  // A migration can start path MTU discovery while it is already running.
  {
    file: "ngtcp2_conn.c",
    upstream: "768010c4",
    find: "assert(!conn->pmtud);",
    replace: "ngtcp2_conn_stop_pmtud(conn);",
    count: 2,
  },
  // The amplification limit can leave space for a header and a tag, but for no frame.
  {
    file: "ngtcp2_ppe.c",
    upstream: "bad97a2e",
    find: "ngtcp2_buf_cap(buf) < ppe_sample_offset(ppe)",
    replace: "ngtcp2_buf_cap(buf) <= ppe_sample_offset(ppe)",
  },
];

/** Amplification, and excessive use of memory or CPU time. @type {readonly Patch[]} */
const NGTCP2_RESOURCES = [
  // After a probe of another path, the rest of a batch would go to that unvalidated address.
  {
    file: "ngtcp2_conn.c",
    upstream: "31023599",
    find: "if ((size_t)nwrite != path_max_udp_payloadlen ||",
    replace: `$& (path != NULL && !ngtcp2_path_eq(path, &conn->dcid.current.ps.path)) ||
      path_max_udp_payloadlen != ngtcp2_conn_get_path_max_tx_udp_payload_size2(conn) ||`,
  },
  // A response to a probe of the previous path must not move the connection back to that path.
  {
    file: "ngtcp2_conn.c",
    upstream: "0da5bd9d",
    find: "if (ent_flags & NGTCP2_PV_ENTRY_FLAG_UNDERSIZED) {",
    replace: `if (pv->flags & NGTCP2_PV_FLAG_DONT_CARE) ent_flags = NGTCP2_PV_ENTRY_FLAG_NONE;
      $&`,
  },
  // A buffered ACK can be older than the packet that it acknowledges. The negative round-trip time
  // would overflow the connection's timers.
  {
    file: "ngtcp2_rtb.c",
    upstream: "f67c9a08",
    find: "cc_ack.largest_pkt_sent_ts != UINT64_MAX && ack_eliciting_pkt_acked",
    replace: "$& && cc_ack.largest_pkt_sent_ts <= pkt_ts",
  },
  // Every probe scans the unacknowledged packets, of which a peer can accumulate many thousands.
  // Long scans count against ngtcp2's rate limit for suspicious activity.
  {
    file: "ngtcp2_rtb.c",
    upstream: "0ed50c6b 41c0e0f1 2f63e8ed",
    find: "for (; !ngtcp2_ksl_it_begin(&it) && num_pkts;) {",
    replace: `size_t scanned = 0;
      $& if (++scanned % 256 == 0 &&
        ngtcp2_ratelim_drain(&conn->glitch_rlim, 1, ngtcp2_conn_get_timestamp(conn)) != 0) {
        return NGTCP2_ERR_INTERNAL;
      }`,
  },
  // RESET_STREAM returns a stream's credit, so its reordered bytes must be freed too.
  {
    file: "ngtcp2_conn.c",
    upstream: "3210046c",
    find: "fr->final_size - ngtcp2_strm_rx_offset(strm));",
    replace: "$& ngtcp2_strm_stop_buffering_reordered_data(strm);",
  },
];

/** Connections that would stall after packet loss or a migration. @type {readonly Patch[]} */
const NGTCP2_STALLS = [
  // Every ack-eliciting packet arms the probe timeout (RFC 9002 section 6.2.1). Otherwise, lost
  // packets can fill the congestion window permanently.
  {
    file: "ngtcp2_conn.c",
    upstream: "4e1a29ea 4fe2c3f3 697ec974",
    find: "(pktns->rtb.num_pto_eliciting == 0 ||",
    replace: "(pktns->rtb.num_ack_eliciting == 0 ||",
  },
  {
    file: "ngtcp2_conn.c",
    upstream: "4e1a29ea 4fe2c3f3 697ec974",
    find: "ns[i]->rtb.num_pto_eliciting == 0",
    replace: "($& && (ns[i] != &conn->pktns || ns[i]->rtb.num_ack_eliciting == 0))",
  },
  {
    file: "ngtcp2_conn.c",
    upstream: "4e1a29ea",
    find: "if (pktns->rtb.num_pto_eliciting == 0) {",
    replace: "if (pktns->rtb.num_ack_eliciting == 0) {",
  },
  // A migration or the amplification limit cancels the loss timer, so each batch of writes rearms it.
  {
    file: "ngtcp2_conn.c",
    upstream: "aed39f83 e61bc73e",
    find: "ngtcp2_conn_update_pkt_tx_time(conn, ts);",
    replace: `$& if (conn->state == NGTCP2_CS_POST_HANDSHAKE &&
      conn->cstat.loss_detection_timer == UINT64_MAX && dcid_tx_left(&conn->dcid.current) > 0) {
        ngtcp2_conn_set_loss_detection_timer(conn, ts);
      }`,
  },
  // A path validation must time out even if no further challenge can be sent.
  {
    file: "ngtcp2_pv.c",
    upstream: "248bf78f",
    find: "ngtcp2_tstamp ngtcp2_pv_next_expiry(ngtcp2_pv *pv) {",
    replace: "$& if (pv->flags & NGTCP2_PV_FLAG_CANCEL_TIMER) return pv->started_ts + pv->timeout;",
  },
  {
    file: "ngtcp2_conn.c",
    upstream: "248bf78f",
    find: "ngtcp2_pv_cancel_expired_timer(conn->pv, ts);",
    replace: `$& rv = ngtcp2_pv_validation_timed_out(conn->pv, ts)
        ? conn_on_path_validation_failed(conn, conn->pv, ts) : 0;
      if (rv != 0) return rv;`,
  },
  // The delay between challenges doubles only after a round in which a challenge was sent.
  {
    file: "ngtcp2_pv.c",
    upstream: "38dd1bdf",
    find: "++pv->round;",
    replace: "pv->round += pv->probe_pkt_left < NGTCP2_PV_NUM_PROBE_PKT;",
  },
  // A stream whose retransmissions have all been acknowledged must not block the other streams.
  {
    file: "ngtcp2_conn.c",
    upstream: "3d52e92a",
    find: "rv = ngtcp2_strm_streamfrq_pop(strm, &nfrc, left);",
    replace: "$& if (rv == 0 && nfrc == NULL && ngtcp2_strm_streamfrq_empty(strm)) continue;",
  },
];

/** Crashes that a server can cause in a client. Only gossip has clients. @type {readonly Patch[]} */
const NGTCP2_CLIENT = [
  // A Retry can arrive after a probe.
  {
    file: "ngtcp2_rtb.c",
    upstream: "891b2e37",
    find: "assert(!(ent->flags & NGTCP2_RTB_ENTRY_FLAG_PROBE));",
    replace: "",
  },
  // Shuffling the ClientHello only evades censorship, and it fails on a fragmented retransmission.
  {
    file: "ngtcp2_conn.c",
    upstream: "7a7e2b85",
    find: "(*pconn)->flags |= NGTCP2_CONN_FLAG_CRUMBLE_INITIAL_CRYPTO;",
    replace: "",
  },
  // A premature HANDSHAKE_DONE would free state that the handshake still uses.
  {
    file: "ngtcp2_conn.c",
    upstream: "cf44f3a2",
    find: "conn->flags |= NGTCP2_CONN_FLAG_HANDSHAKE_CONFIRMED |\n",
    replace: `if (conn->in_pktns != NULL) return NGTCP2_ERR_PROTO;
      if (conn->state != NGTCP2_CS_POST_HANDSHAKE) return NGTCP2_ERR_PROTO;
      $&`,
  },
  // Gossip connections never migrate, so they ignore a server's preferred address.
  {
    file: "ngtcp2_conn.c",
    upstream: "28090a2d 6cab69ef f1784255 367747c5",
    find: "if (conn->remote.transport_params->preferred_addr_present)",
    replace: "if (0)",
    count: 2,
  },
];

/** @type {readonly Patch[]} */
const NGHTTP3 = [
  // PRIORITY_UPDATE could create streams that are never closed. The addon ignores priorities anyway.
  {
    file: "nghttp3_conn.c",
    upstream: "f89c597 22ed5ee",
    find: "NGHTTP3_ERR_H3_ID_ERROR;\n  }\n\n  stream = nghttp3_conn_find_stream(conn, stream_id);",
    replace: "$& if (stream == NULL) return 0;",
  },
  // A stream that ends before its type is complete would be treated as the control stream.
  {
    file: "nghttp3_stream.c",
    upstream: "051121a",
    find: "*pstream = stream;",
    replace: "stream->type = NGHTTP3_STREAM_TYPE_UNKNOWN; $&",
  },
  // An empty trailer section would never be sent, so its response would never end.
  {
    file: "nghttp3_stream.c",
    upstream: "9ecc646",
    find: "} else if (rbuflen) {",
    replace: "} else { if (rbuflen > 0)",
  },
];

/**
 * Returns the patch that makes the hash of stream IDs nonlinear. With a linear hash, the same IDs
 * collide under every seed, and many collisions overflow the table's one-byte probe lengths.
 * @param {string} library
 * @param {string} upstream
 * @returns {Patch}
 */
function mixStreamIds(library, upstream) {
  const find = `key *= ${library.toUpperCase()}_MAP_HASHER;`;
  const replace = "$& key ^= key >> 32; $& key ^= key >> 32;";
  return { file: `${library}_map.c`, upstream, find, replace };
}

/** Patches of each library, in the order in which they apply. */
export const HTTP3_PATCHES = {
  ngtcp2: [
    ...NGTCP2_CRASHES,
    ...NGTCP2_RESOURCES,
    ...NGTCP2_STALLS,
    ...NGTCP2_CLIENT,
    mixStreamIds("ngtcp2", "c931d929 38c5de04"),
  ],
  nghttp3: [...NGHTTP3, mixStreamIds("nghttp3", "8d06254 03dbe4e")],
};
