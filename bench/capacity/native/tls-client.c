/* Implements `tls-client.h` for X25519, P-256 certificates and TLS_AES_128_GCM_SHA256 (RFC 8446). */
#include "tls-client.h"
#include <openssl/hmac.h>
#include <openssl/sha.h>

enum { CHANGE_CIPHER_SPEC = 20, ALERT = 21, HANDSHAKE = 22, APPLICATION_DATA = 23 };
enum { SERVER_HELLO = 2, ENCRYPTED_EXTENSIONS = 8, CERTIFICATE = 11, FINISHED = 20 };
enum { TAG_BYTES = 16 };

static const uint8_t ZEROS[32];
static EVP_PKEY *own_key;

static void hmac(const uint8_t *key, const uint8_t *data, size_t length, uint8_t *result) {
  require(HMAC(EVP_sha256(), key, 32, data, length, result, NULL) != NULL, "HMAC");
}

/* HKDF-Expand-Label (section 7.1) for up to 32 bytes. `context` is a hash or NULL. */
static void expand(const uint8_t *secret, const char *label, const uint8_t *context, uint8_t *result, int length) {
  uint8_t info[80] = {0, length, 6 + strlen(label)}, block[32];
  uint8_t *at = (uint8_t *)stpcpy(stpcpy((char *)info + 3, "tls13 "), label);
  *at++ = context == NULL ? 0 : 32;
  if (context != NULL) at = mempcpy(at, context, 32);
  *at++ = 1;
  hmac(secret, info, at - info, block);
  memcpy(result, block, length);
}

/* Advances the key schedule from one secret to the next. */
static void extract(const uint8_t *previous, const uint8_t *input, uint8_t *result) {
  uint8_t empty_hash[32], salt[32];
  expand(previous, "derived", SHA256(ZEROS, 0, empty_hash), salt, 32);
  hmac(salt, input, 32, result);
}

static void set_keys(TlsClient *tls, TlsDirection *direction, const uint8_t *secret, const char *label) {
  uint8_t hash[32], key[16];
  expand(secret, label, SHA256(tls->transcript, tls->handled_length, hash), direction->secret, 32);
  expand(direction->secret, "key", NULL, key, 16);
  expand(direction->secret, "iv", NULL, direction->iv, 12);
  direction->sequence = 0;
  const EVP_CIPHER *kind = direction->cipher == NULL ? EVP_aes_128_gcm() : NULL;
  if (kind != NULL) direction->cipher = EVP_CIPHER_CTX_new();
  require(EVP_CipherInit_ex(direction->cipher, kind, NULL, key, NULL, direction == &tls->out) == 1, "setting a key");
}

/* Encrypts or decrypts a record's content in place. The tag follows its `length` bytes. */
static bool crypt_record(TlsDirection *direction, uint8_t *record, int length, bool is_outgoing) {
  uint8_t nonce[12], *content = record + TLS_HEADER_BYTES;
  memcpy(nonce, direction->iv, 12);
  for (int at = 0; at < 8; at++) nonce[11 - at] ^= direction->sequence >> 8 * at;
  direction->sequence++;
  EVP_CIPHER_CTX *cipher = direction->cipher;
  int count;
  return EVP_CipherInit_ex(cipher, NULL, NULL, NULL, nonce, is_outgoing) == 1 &&
         EVP_CipherUpdate(cipher, NULL, &count, record, TLS_HEADER_BYTES) == 1 &&
         EVP_CipherUpdate(cipher, content, &count, content, length) == 1 &&
         (is_outgoing || EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, content + length) == 1) &&
         EVP_CipherFinal_ex(cipher, content + length, &count) == 1 &&
         (!is_outgoing || EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, content + length) == 1);
}

static size_t seal(TlsClient *tls, int type, const void *plain, size_t length, uint8_t *output) {
  size_t size = length + 1 + TAG_BYTES;
  memcpy(output, (uint8_t[]){APPLICATION_DATA, 3, 3, size >> 8, size}, TLS_HEADER_BYTES);
  *(uint8_t *)mempcpy(output + TLS_HEADER_BYTES, plain, length) = type;
  require(crypt_record(&tls->out, output, length + 1, true), "encryption");
  return TLS_HEADER_BYTES + size;
}

size_t tls_encrypt(TlsClient *tls, const void *plain, size_t length, uint8_t *output) {
  return seal(tls, APPLICATION_DATA, plain, length, output);
}

#define APPEND(...) (at = mempcpy(at, (uint8_t[]){__VA_ARGS__}, sizeof(uint8_t[]){__VA_ARGS__}))

size_t tls_start(TlsClient *tls, const char *hostname, const char *protocol, uint8_t *output) {
  static uint64_t serial;
  if (own_key == NULL) own_key = EVP_PKEY_Q_keygen(NULL, NULL, "X25519");
  size_t name = strlen(hostname), alpn = strlen(protocol);
  uint8_t *hello = tls->transcript, *at = hello;
  APPEND(1, 0, 0, 0, 3, 3);
  serial++;
  at = mempcpy(mempcpy(at, &serial, 8), ZEROS, 24);
  APPEND(0, 0, 2, 0x13, 0x01, 1, 0, 0, 0); // No session ID, one cipher suite, no compression.
  uint8_t *extensions = at;
  APPEND(0, 0, 0, name + 5, 0, name + 3, 0, 0, name); // server_name
  at = mempcpy(at, hostname, name);
  APPEND(0, 16, 0, alpn + 3, 0, alpn + 1, alpn); // application_layer_protocol_negotiation
  at = mempcpy(at, protocol, alpn);
  APPEND(0, 10, 0, 4, 0, 2, 0, 29);          // supported_groups
  APPEND(0, 13, 0, 4, 0, 2, 4, 3);           // signature_algorithms
  APPEND(0, 43, 0, 3, 2, 3, 4);              // supported_versions
  APPEND(0, 45, 0, 2, 1, 1);                 // psk_key_exchange_modes, so that the server issues tickets
  APPEND(0, 51, 0, 38, 0, 36, 0, 29, 0, 32); // key_share
  require(EVP_PKEY_get_raw_public_key(own_key, at, &(size_t){32}) == 1, "creating a key");
  at += 32;
  size_t length = at - hello;
  require(length < 256, "fitting the ClientHello");
  hello[3] = length - 4;
  extensions[-1] = at - extensions;
  tls->hostname = hostname;
  tls->protocol = protocol;
  tls->transcript_length = tls->handled_length = length;
  tls->is_secure = false;
  at = output;
  APPEND(HANDSHAKE, 3, 1, 0, length);
  memcpy(at, hello, length);
  return TLS_HEADER_BYTES + length;
}

static bool handle_server_hello(TlsClient *tls, const uint8_t *message, size_t length) {
  static const uint8_t KEY_SHARE[] = {0, 51, 0, 36, 0, 29, 0, 32};
  const uint8_t *share = memmem(message, length, KEY_SHARE, sizeof KEY_SHARE);
  if (share == NULL) return false;
  uint8_t shared[32], early_secret[32];
  EVP_PKEY *peer = EVP_PKEY_new_raw_public_key(EVP_PKEY_X25519, NULL, share + sizeof KEY_SHARE, 32);
  EVP_PKEY_CTX *context = EVP_PKEY_CTX_new(own_key, NULL);
  require(EVP_PKEY_derive_init(context) == 1 && EVP_PKEY_derive_set_peer_ex(context, peer, 0) == 1 &&
              EVP_PKEY_derive(context, shared, &(size_t){32}) == 1,
          "the key exchange");
  EVP_PKEY_CTX_free(context);
  EVP_PKEY_free(peer);
  hmac(ZEROS, ZEROS, 32, early_secret);
  extract(early_secret, shared, tls->handshake_secret);
  set_keys(tls, &tls->in, tls->handshake_secret, "s hs traffic");
  set_keys(tls, &tls->out, tls->handshake_secret, "c hs traffic");
  return true;
}

/* Handles the complete messages. The server must choose the protocol and the hostname's certificate. */
static TlsEvent handle_handshake(TlsClient *tls, const uint8_t *bytes, size_t count) {
  if (count > sizeof tls->transcript - tls->transcript_length) return TLS_INVALID;
  memcpy(tls->transcript + tls->transcript_length, bytes, count);
  tls->transcript_length += count;
  while (tls->transcript_length - tls->handled_length >= 4) {
    const uint8_t *message = tls->transcript + tls->handled_length;
    size_t length = 4 + (message[1] << 16 | message[2] << 8 | message[3]);
    if (length > tls->transcript_length - tls->handled_length) break;
    tls->handled_length += length;
    int type = message[0];
    const char *expected = type == CERTIFICATE ? tls->hostname : type == ENCRYPTED_EXTENSIONS ? tls->protocol : "";
    if (memmem(message, length, expected, strlen(expected)) == NULL) return TLS_INVALID;
    if (type == SERVER_HELLO && !handle_server_hello(tls, message, length)) return TLS_INVALID;
    if (type == FINISHED) return TLS_SECURE;
  }
  return TLS_NOTHING;
}

size_t tls_finish(TlsClient *tls, uint8_t *output) {
  uint8_t message[36] = {FINISHED, 0, 0, 32}, key[32], hash[32], master_secret[32];
  expand(tls->out.secret, "finished", NULL, key, 32);
  hmac(key, SHA256(tls->transcript, tls->handled_length, hash), 32, message + 4);
  size_t length = seal(tls, HANDSHAKE, message, sizeof message, output);
  extract(tls->handshake_secret, ZEROS, master_secret);
  set_keys(tls, &tls->in, master_secret, "s ap traffic");
  set_keys(tls, &tls->out, master_secret, "c ap traffic");
  tls->is_secure = true;
  return length;
}

TlsEvent tls_receive(TlsClient *tls, uint8_t *record, size_t *length) {
  uint8_t *content = record + TLS_HEADER_BYTES;
  int type = record[0];
  if (type == CHANGE_CIPHER_SPEC) return TLS_NOTHING;
  if (type == APPLICATION_DATA) {
    if (*length <= TAG_BYTES || tls->in.cipher == NULL) return TLS_INVALID;
    if (!crypt_record(&tls->in, record, *length - TAG_BYTES, false)) return TLS_INVALID;
    *length -= TAG_BYTES + 1;
    type = content[*length];
  }
  if (type == ALERT) return TLS_ALERT;
  if (type != HANDSHAKE) return TLS_DATA;
  return tls->is_secure ? TLS_NOTHING : handle_handshake(tls, content, *length);
}
