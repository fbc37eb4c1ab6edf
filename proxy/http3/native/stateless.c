/*
 * Responds to datagrams that belong to no connection, without storing anything. Every response is smaller
 * than the datagram that caused it, so none can amplify an attack on a forged source address.
 */
#include "quic.h"
#include <openssl/hmac.h>
#include <time.h>

constexpr int MAC_BYTES = 16;
/* A client uses its Retry token immediately. The lifetime allows for retransmissions. */
constexpr int TOKEN_SECONDS = 10;
/* RFC 9000 section 10.3 recommends resets that are one byte shorter than packets of up to 43 bytes. */
constexpr int RESET_BYTES_MAX = 43;

/* See `CONNECTION_ID_MARKER` in `../binding.ts`. */
static const uint8_t MARKER[] = {0x70, 0x74, 0x6e, 0x61};

/* Computes a MAC with the endpoint's secret. The first byte of `input` separates the uses of that secret. */
static bool sign(const Endpoint *endpoint, const void *input, size_t length, uint8_t *mac) {
  uint8_t full[EVP_MAX_MD_SIZE];
  if (HMAC(EVP_sha256(), endpoint->settings.secret, SECRET_BYTES, input, length, full, nullptr) == nullptr) {
    return false;
  }
  memcpy(mac, full, MAC_BYTES);
  return true;
}

static void reply(Endpoint *endpoint, const Datagram *datagram, ngtcp2_ssize length, int counter) {
  if (length <= 0) return;
  endpoint->counters[counter] += 1;
  udp_send(endpoint, &datagram->path.path, (size_t)length, (size_t)length);
}

void new_cid(const Endpoint *endpoint, ngtcp2_cid *cid) {
  cid->datalen = CID_BYTES;
  random_bytes(cid->data, CID_BYTES);
  cid->data[0] = (uint8_t)endpoint->settings.steering_byte;
  memcpy(cid->data + 1, MARKER, sizeof MARKER);
}

/* `cid` must have `CID_BYTES`. */
bool reset_token_of(const Endpoint *endpoint, const ngtcp2_cid *cid, uint8_t *token) {
  uint8_t input[1 + CID_BYTES] = {'S'};
  memcpy(input + 1, cid->data, CID_BYTES);
  return sign(endpoint, input, sizeof input, token);
}

/* Returns the last eight bytes of an ID with `CID_BYTES`, which are random. */
static uint64_t end_of(const ngtcp2_cid *cid) {
  uint64_t end;
  memcpy(&end, cid->data + CID_BYTES - sizeof end, sizeof end);
  return end;
}

/* Ignores the packets that cross a CONNECTION_CLOSE. A reset could overtake it in the client and hide its reason. */
void delay_stateless_reset(Endpoint *endpoint, const ngtcp2_cid *cid) {
  if (cid->datalen != CID_BYTES) return;
  uint64_t end = end_of(cid);
  endpoint->recent[end % RECENT_CIDS].cid_end = end;
  uint64_t delay = (uint64_t)endpoint->settings.reset_delay_ms * NGTCP2_MILLISECONDS;
  endpoint->recent[end % RECENT_CIDS].until = uv_hrtime() + delay;
}

void send_stateless_reset(Endpoint *endpoint, const Datagram *datagram, const ngtcp2_cid *cid) {
  // Another endpoint with the same secret may have this connection, and its token must stay secret.
  if (cid->data[0] != endpoint->settings.steering_byte || memcmp(cid->data + 1, MARKER, sizeof MARKER) != 0) return;
  uint64_t end = end_of(cid);
  size_t at = end % RECENT_CIDS;
  if (endpoint->recent[at].cid_end == end && uv_hrtime() < endpoint->recent[at].until) return;
  size_t length = datagram->length > RESET_BYTES_MAX ? RESET_BYTES_MAX : datagram->length - 1;
  if (length < NGTCP2_MIN_STATELESS_RESET_RANDLEN + NGTCP2_STATELESS_RESET_TOKENLEN) return;
  ngtcp2_stateless_reset_token token;
  uint8_t filler[RESET_BYTES_MAX];
  if (!reset_token_of(endpoint, cid, token.data)) return;
  random_bytes(filler, sizeof filler);
  size_t filler_bytes = length - sizeof token.data;
  reply(endpoint, datagram, ngtcp2_pkt_write_stateless_reset2(endpoint->output, length, &token, filler, filler_bytes),
        STATELESS_RESETS);
}

void send_version_negotiation(Endpoint *endpoint, const Datagram *datagram, const ngtcp2_version_cid *ids) {
  static const uint32_t VERSIONS[] = {NGTCP2_PROTO_VER_V1};
  if (datagram->length < NGTCP2_MAX_UDP_PAYLOAD_SIZE) return;
  uint8_t unused_bits;
  random_bytes(&unused_bits, 1);
  reply(endpoint, datagram,
        ngtcp2_pkt_write_version_negotiation(endpoint->output, datagram->length, unused_bits, ids->scid,
                                             ids->scidlen, ids->dcid, ids->dcidlen, VERSIONS, 1),
        VERSION_NEGOTIATIONS);
}

/* A Retry token. It has only byte arrays, so it has no padding. */
typedef struct {
  uint8_t issued_at[sizeof(uint32_t)]; /* Unix seconds, in the host's byte order. */
  uint8_t original_bytes, original[NGTCP2_MAX_CIDLEN];
  uint8_t mac[MAC_BYTES];
} Token;

/* Binds a token to the client's IP address and to the connection ID of the Retry packet. */
static bool sign_token(const Endpoint *endpoint, const Datagram *datagram, const ngtcp2_cid *cid, Token *token) {
  struct {
    uint8_t use, cid[CID_BYTES], host[16], token[offsetof(Token, mac)];
  } input = {.use = 'R'};
  Bytes host = host_of(datagram->path.path.remote.addr);
  memcpy(input.cid, cid->data, CID_BYTES);
  memcpy(input.host, host.at, host.length);
  memcpy(input.token, token, sizeof input.token);
  return sign(endpoint, &input, sizeof input, token->mac);
}

void send_retry(Endpoint *endpoint, const Datagram *datagram, const ngtcp2_pkt_hd *initial) {
  ngtcp2_cid cid;
  Token token = {.original_bytes = (uint8_t)initial->dcid.datalen};
  uint32_t now = (uint32_t)time(nullptr);
  new_cid(endpoint, &cid);
  memcpy(token.issued_at, &now, sizeof now);
  memcpy(token.original, initial->dcid.data, initial->dcid.datalen);
  if (!sign_token(endpoint, datagram, &cid, &token)) return;
  Bytes into = {endpoint->output, datagram->length};
  reply(endpoint, datagram, write_retry(into, initial, &cid, (Bytes){(uint8_t *)&token, sizeof token}), RETRIES);
}

/* Returns true if `initial` has a valid token, and sets `original` to the ID that the client first chose. */
bool read_retry_token(const Endpoint *endpoint, const Datagram *datagram, const ngtcp2_pkt_hd *initial,
                      ngtcp2_cid *original) {
  Token token;
  uint32_t issued_at;
  if (initial->tokenlen != sizeof token || initial->dcid.datalen != CID_BYTES) return false;
  memcpy(&token, initial->token, sizeof token);
  memcpy(&issued_at, token.issued_at, sizeof issued_at);
  bool is_valid = (uint32_t)time(nullptr) - issued_at <= TOKEN_SECONDS && token.original_bytes <= NGTCP2_MAX_CIDLEN &&
                  sign_token(endpoint, datagram, &initial->dcid, &token) &&
                  CRYPTO_memcmp(token.mac, initial->token + offsetof(Token, mac), MAC_BYTES) == 0;
  if (is_valid) ngtcp2_cid_init(original, token.original, token.original_bytes);
  return is_valid;
}
