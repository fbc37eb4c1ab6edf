/* Passes each datagram to its connection, accepts new connections, and keeps them in the order of their timers. */
#include "quic.h"
#include <search.h>

/* Maps a connection ID to its connection. */
struct Route {
  ngtcp2_cid cid; /* The first member, so that a connection ID can serve as a search key. */
  Connection *connection;
  Route *next;
};

static int compare_cids(const void *left, const void *right) {
  const ngtcp2_cid *a = left, *b = right;
  return a->datalen != b->datalen ? (int)a->datalen - (int)b->datalen : memcmp(a->data, b->data, a->datalen);
}

bool route_add(Connection *c, const ngtcp2_cid *cid) {
  Route *route = malloc(sizeof *route);
  if (route == nullptr) return false;
  *route = (Route){*cid, c, c->routes};
  Route **found = tsearch(route, &c->endpoint->routes, compare_cids);
  bool is_added = found != nullptr && *found == route;
  if (is_added) c->routes = route;
  else free(route);
  return is_added;
}

void route_remove(Connection *c, const ngtcp2_cid *cid) {
  Route **link = &c->routes;
  while (*link != nullptr && compare_cids(*link, cid) != 0) link = &(*link)->next;
  Route *route = *link;
  if (route == nullptr) return;
  *link = route->next;
  tdelete(route, &c->endpoint->routes, compare_cids);
  free(route);
}

static void place(Connection *c, size_t at) { c->endpoint->heap[c->heap_at = at] = c; }

/* Moves an open connection within the binary heap. A `due` of 0 requests a visit by the next flush. */
void schedule(Connection *c, ngtcp2_tstamp due) {
  Connection **heap = c->endpoint->heap;
  size_t at = c->heap_at, count = c->endpoint->heap_count;
  c->due = due;
  for (; at > 0 && heap[(at - 1) / 2]->due > due; at = (at - 1) / 2) place(heap[(at - 1) / 2], at);
  for (size_t child; (child = 2 * at + 1) < count; at = child) {
    if (child + 1 < count && heap[child + 1]->due < heap[child]->due) child++;
    if (heap[child]->due >= due) break;
    place(heap[child], at);
  }
  place(c, at);
}

/* Removes a connection's IDs and its timer. */
void endpoint_detach(Connection *c) {
  while (c->routes != nullptr) {
    delay_stateless_reset(c->endpoint, &c->routes->cid);
    route_remove(c, &c->routes->cid);
  }
  Connection *last = c->endpoint->heap[--c->endpoint->heap_count];
  if (last == c) return;
  place(last, c->heap_at);
  schedule(last, last->due);
}

/* Frees a closed connection and makes its number available. */
void endpoint_release(Connection *c) {
  Endpoint *endpoint = c->endpoint;
  endpoint->connections[c->id] = nullptr;
  endpoint->free_ids[endpoint->free_count++] = c->id;
  free(c);
}

static Connection *allocate(Endpoint *e) {
  bool has_room = make_room(&e->connections, &e->connections_capacity, sizeof *e->connections, e->id_count) &&
                  make_room(&e->heap, &e->heap_capacity, sizeof *e->heap, e->id_count) &&
                  make_room(&e->free_ids, &e->free_capacity, sizeof *e->free_ids, e->id_count);
  Connection *c = has_room ? calloc(1, sizeof *c) : nullptr;
  if (c == nullptr) return nullptr;
  c->endpoint = e;
  c->id = e->free_count > 0 ? e->free_ids[--e->free_count] : (int32_t)e->id_count++;
  c->due = UINT64_MAX;
  place(c, e->heap_count++);
  return e->connections[c->id] = c;
}

static void accept_connection(Endpoint *endpoint, const Datagram *datagram) {
  ngtcp2_pkt_hd initial;
  ngtcp2_cid original;
  if (ngtcp2_accept(&initial, datagram->bytes, datagram->length) != 0) return;
  if (initial.dcid.datalen < NGTCP2_MIN_INITIAL_DCIDLEN) return;
  if (endpoint->handshake_count >= endpoint->settings.handshakes_max) return;
  // An invalid token is ignored, because another server on this address may have issued it.
  bool is_validated = read_retry_token(endpoint, datagram, &initial, &original);
  // After an upgrade, the client's retransmission reaches the new process, unless a Retry has bound it here.
  if (!is_validated && endpoint->is_stopped) return;
  if (!is_validated && endpoint->unvalidated_count >= endpoint->settings.unvalidated_max) {
    return send_retry(endpoint, datagram, &initial);
  }
  Connection *c = allocate(endpoint);
  if (c == nullptr) return;
  size_t events_length = endpoint->events.bytes.length, last_at = endpoint->events.last_at;
  if (connection_open(c, datagram, &initial, is_validated ? &original : nullptr)) {
    int error = connection_read(c, datagram);
    if (error == 0) return;
    // ngtcp2 buffers a ClientHello that arrives out of order only for a validated address.
    if (error == NGTCP2_ERR_RETRY) send_retry(endpoint, datagram, &initial);
  } else connection_close(c, nullptr, CLOSED_NORMALLY);
  // JavaScript gets no events for a connection whose first packet is unusable.
  endpoint->events.bytes.length = events_length;
  endpoint->events.last_at = last_at;
  endpoint_release(c);
}

static void dispatch(Endpoint *endpoint, const Datagram *datagram) {
  ngtcp2_version_cid ids;
  ngtcp2_cid cid;
  int error = ngtcp2_pkt_decode_version_cid(&ids, datagram->bytes, datagram->length, CID_BYTES);
  if (error != 0 && error != NGTCP2_ERR_VERSION_NEGOTIATION) return;
  bool is_long = datagram->bytes[0] & 0x80;
  if (is_long && ids.version != NGTCP2_PROTO_VER_V1) {
    // Version 0 is itself a version negotiation, which must get no response.
    if (ids.version != 0) send_version_negotiation(endpoint, datagram, &ids);
    return;
  }
  if (ids.dcidlen > NGTCP2_MAX_CIDLEN) return;
  ngtcp2_cid_init(&cid, ids.dcid, ids.dcidlen);
  Route **found = tfind(&cid, &endpoint->routes, compare_cids);
  if (found != nullptr) connection_read((*found)->connection, datagram);
  else if (is_long) accept_connection(endpoint, datagram);
  else send_stateless_reset(endpoint, datagram, &cid);
}

/* Processes one batch of datagrams. */
void endpoint_receive(Endpoint *endpoint) {
  int count = udp_receive(endpoint);
  for (int at = 0; at < count; at++) {
    if (endpoint->received[at].length > 0) dispatch(endpoint, &endpoint->received[at]);
  }
}

/* Visits each connection that is due once. Returns the time of the next timer, or UINT64_MAX. */
ngtcp2_tstamp endpoint_flush(Endpoint *endpoint) {
  ngtcp2_tstamp now = uv_hrtime();
  while (endpoint->heap_count > 0 && endpoint->heap[0]->due <= now) connection_write(endpoint->heap[0]);
  return endpoint->heap_count > 0 ? endpoint->heap[0]->due : UINT64_MAX;
}

/* Closes and frees all connections. Their clients are notified, so that they reconnect immediately. */
void endpoint_close(Endpoint *endpoint) {
  ngtcp2_ccerr error;
  ngtcp2_ccerr_set_application_error(&error, NGHTTP3_H3_NO_ERROR, nullptr, 0);
  while (endpoint->heap_count > 0) connection_close(endpoint->heap[0], &error, CLOSED_NORMALLY);
  for (size_t id = 0; id < endpoint->id_count; id++) free(endpoint->connections[id]);
  free(endpoint->connections);
  free(endpoint->heap);
  free(endpoint->free_ids);
  buffer_free(&endpoint->events.bytes);
  OPENSSL_cleanse(endpoint->settings.secret, SECRET_BYTES);
}
