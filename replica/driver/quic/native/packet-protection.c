/* Derives QUIC version 1 keys and protects packets with them (RFC 9001 sections 5 and 6), using OpenSSL. */
#include "quic-common.h"
#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>

constexpr int TAG_BYTES = 16;
constexpr int IV_BYTES = 12;

static const uint8_t INITIAL_SALT[] = {0x38, 0x76, 0x2c, 0xf7, 0xf5, 0x59, 0x34, 0xb3, 0x4d, 0x17,
                                       0x9a, 0xe6, 0xa4, 0xc8, 0x0c, 0xad, 0xcc, 0xbb, 0x7f, 0x0a};

static ngtcp2_crypto_ctx suite(const EVP_CIPHER *aead, const EVP_CIPHER *header, const EVP_MD *hash) {
  // Section 6.6 limits the packets per key, and the forged packets per connection.
  bool is_chacha = header == EVP_chacha20();
  return (ngtcp2_crypto_ctx){.aead = {(void *)aead, TAG_BYTES},
                             .md = {(void *)hash},
                             .hp = {(void *)header},
                             .max_encryption = 1ULL << (is_chacha ? 62 : 23),
                             .max_decryption_failure = 1ULL << (is_chacha ? 36 : 52)};
}

/* Returns false for a TLS cipher suite that is not supported. */
bool suite_of(uint32_t tls_cipher_id, ngtcp2_crypto_ctx *found) {
  if (tls_cipher_id == TLS1_3_CK_AES_128_GCM_SHA256) {
    *found = suite(EVP_aes_128_gcm(), EVP_aes_128_ecb(), EVP_sha256());
  } else if (tls_cipher_id == TLS1_3_CK_AES_256_GCM_SHA384) {
    *found = suite(EVP_aes_256_gcm(), EVP_aes_256_ecb(), EVP_sha384());
  } else if (tls_cipher_id == TLS1_3_CK_CHACHA20_POLY1305_SHA256) {
    *found = suite(EVP_chacha20_poly1305(), EVP_chacha20(), EVP_sha256());
  } else return false;
  return true;
}

/* Aborts if OpenSSL has no entropy, because ngtcp2's callback cannot report a failure. */
void random_bytes(uint8_t *into, size_t length) {
  if (RAND_bytes(into, (int)length) != 1) abort();
}

/* Computes HKDF-Expand-Label (RFC 8446 section 7.1) for at most one hash length, which takes one HMAC. */
static bool expand(uint8_t *into, size_t length, const EVP_MD *hash, const uint8_t *secret, const char *label) {
  uint8_t info[32] = {0, (uint8_t)length, (uint8_t)(6 + strlen(label)), 't', 'l', 's', '1', '3', ' '};
  uint8_t block[EVP_MAX_MD_SIZE];
  size_t end = 9 + strlen(label);
  memcpy(info + 9, label, end - 9);
  info[end + 1] = 1; // An empty context precedes the block counter.
  bool is_ok = HMAC(hash, secret, EVP_MD_get_size(hash), info, end + 2, block, nullptr) != nullptr;
  if (is_ok) memcpy(into, block, length);
  OPENSSL_cleanse(block, sizeof block);
  return is_ok;
}

static EVP_CIPHER_CTX *cipher_with(const EVP_CIPHER *cipher, const uint8_t *key, bool is_encrypting) {
  EVP_CIPHER_CTX *context = EVP_CIPHER_CTX_new();
  if (context != nullptr && EVP_CipherInit_ex(context, cipher, nullptr, key, nullptr, is_encrypting) == 1) return context;
  EVP_CIPHER_CTX_free(context);
  return nullptr;
}

static EVP_CIPHER_CTX *derive_cipher(const EVP_CIPHER *cipher, const EVP_MD *hash, const uint8_t *secret,
                                     const char *label, bool is_encrypting) {
  uint8_t key[EVP_MAX_KEY_LENGTH];
  bool is_ok = expand(key, EVP_CIPHER_get_key_length(cipher), hash, secret, label);
  EVP_CIPHER_CTX *context = is_ok ? cipher_with(cipher, key, is_encrypting) : nullptr;
  OPENSSL_cleanse(key, sizeof key);
  return context;
}

static EVP_CIPHER_CTX *derive_aead(uint8_t *iv, const ngtcp2_crypto_ctx *suite, const uint8_t *secret,
                                   bool is_sending) {
  if (!expand(iv, IV_BYTES, suite->md.native_handle, secret, "quic iv")) return nullptr;
  return derive_cipher(suite->aead.native_handle, suite->md.native_handle, secret, "quic key", is_sending);
}

/* The caller must pass the keys to ngtcp2 or to `keys_free`, even after a failure. */
bool keys_derive(Keys *keys, const ngtcp2_crypto_ctx *suite, const uint8_t *secret, bool is_sending) {
  keys->aead.native_handle = derive_aead(keys->iv, suite, secret, is_sending);
  keys->header.native_handle =
      derive_cipher(suite->hp.native_handle, suite->md.native_handle, secret, "quic hp", true);
  return keys->aead.native_handle != nullptr && keys->header.native_handle != nullptr;
}

void keys_free(Keys *keys) {
  EVP_CIPHER_CTX_free(keys->aead.native_handle);
  EVP_CIPHER_CTX_free(keys->header.native_handle);
}

/* `cid` is the destination ID of the client's Initial packets. */
int install_initial_keys(ngtcp2_conn *quic, const ngtcp2_cid *cid, void *unused) {
  bool is_server = ngtcp2_conn_is_server2(quic);
  ngtcp2_crypto_ctx initial;
  suite_of(TLS1_3_CK_AES_128_GCM_SHA256, &initial);
  ngtcp2_conn_set_initial_crypto_ctx(quic, &initial);
  uint8_t common[32], client[32], server[32];
  Keys rx = {0}, tx = {0};
  const EVP_MD *hash = EVP_sha256();
  bool is_ok = HMAC(hash, INITIAL_SALT, sizeof INITIAL_SALT, cid->data, cid->datalen, common, nullptr) != nullptr &&
               expand(client, sizeof client, hash, common, "client in") &&
               expand(server, sizeof server, hash, common, "server in") &&
               keys_derive(&rx, &initial, is_server ? client : server, false) &&
               keys_derive(&tx, &initial, is_server ? server : client, true) &&
               ngtcp2_conn_install_initial_key(quic, &rx.aead, rx.iv, &rx.header, &tx.aead, tx.iv, &tx.header,
                                               IV_BYTES) == 0;
  if (is_ok) return 0;
  keys_free(&rx);
  keys_free(&tx);
  return NGTCP2_ERR_CALLBACK_FAILURE;
}

static int update_keys(ngtcp2_conn *quic, uint8_t *rx_secret, uint8_t *tx_secret, ngtcp2_crypto_aead_ctx *rx,
                       uint8_t *rx_iv, ngtcp2_crypto_aead_ctx *tx, uint8_t *tx_iv, const uint8_t *old_rx_secret,
                       const uint8_t *old_tx_secret, size_t secret_bytes, void *self) {
  const ngtcp2_crypto_ctx *suite = ngtcp2_conn_get_crypto_ctx2(quic);
  if (!expand(rx_secret, secret_bytes, suite->md.native_handle, old_rx_secret, "quic ku") ||
      !expand(tx_secret, secret_bytes, suite->md.native_handle, old_tx_secret, "quic ku")) {
    return NGTCP2_ERR_CALLBACK_FAILURE;
  }
  EVP_CIPHER_CTX *reader = derive_aead(rx_iv, suite, rx_secret, false);
  EVP_CIPHER_CTX *writer = reader == nullptr ? nullptr : derive_aead(tx_iv, suite, tx_secret, true);
  if (writer == nullptr) {
    EVP_CIPHER_CTX_free(reader);
    return NGTCP2_ERR_CALLBACK_FAILURE;
  }
  rx->native_handle = reader;
  tx->native_handle = writer;
  return 0;
}

static int seal(uint8_t *into, const ngtcp2_crypto_aead *aead, const ngtcp2_crypto_aead_ctx *key,
                const uint8_t *plain, size_t length, const uint8_t *nonce, size_t nonce_bytes,
                const uint8_t *header, size_t header_bytes) {
  EVP_CIPHER_CTX *context = key->native_handle;
  int written;
  bool is_ok = EVP_EncryptInit_ex(context, nullptr, nullptr, nullptr, nonce) == 1 &&
               EVP_EncryptUpdate(context, nullptr, &written, header, (int)header_bytes) == 1 &&
               (length == 0 || EVP_EncryptUpdate(context, into, &written, plain, (int)length) == 1) &&
               EVP_EncryptFinal_ex(context, into + length, &written) == 1 &&
               EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, TAG_BYTES, into + length) == 1;
  return is_ok ? 0 : NGTCP2_ERR_CALLBACK_FAILURE;
}

static int unseal(uint8_t *into, const ngtcp2_crypto_aead *aead, const ngtcp2_crypto_aead_ctx *key,
                  const uint8_t *sealed, size_t length, const uint8_t *nonce, size_t nonce_bytes,
                  const uint8_t *header, size_t header_bytes) {
  if (length < TAG_BYTES) return NGTCP2_ERR_DECRYPT;
  length -= TAG_BYTES;
  EVP_CIPHER_CTX *context = key->native_handle;
  int written;
  bool is_ok = EVP_DecryptInit_ex(context, nullptr, nullptr, nullptr, nonce) == 1 &&
               EVP_DecryptUpdate(context, nullptr, &written, header, (int)header_bytes) == 1 &&
               (length == 0 || EVP_DecryptUpdate(context, into, &written, sealed, (int)length) == 1) &&
               EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, TAG_BYTES, (void *)(sealed + length)) == 1 &&
               EVP_DecryptFinal_ex(context, into + length, &written) == 1;
  // The error queue is shared with Node.
  if (!is_ok) ERR_clear_error();
  return is_ok ? 0 : NGTCP2_ERR_DECRYPT;
}

/* ngtcp2 provides `NGTCP2_HP_SAMPLELEN` bytes for the mask, although it uses only five. */
static int mask_header(uint8_t *into, const ngtcp2_crypto_cipher *cipher, const ngtcp2_crypto_cipher_ctx *key,
                       const uint8_t *sample) {
  static const uint8_t ZEROS[NGTCP2_HP_MASKLEN];
  EVP_CIPHER_CTX *context = key->native_handle;
  int written;
  bool is_ok = cipher->native_handle == EVP_chacha20()
                   ? EVP_EncryptInit_ex(context, nullptr, nullptr, nullptr, sample) == 1 &&
                         EVP_EncryptUpdate(context, into, &written, ZEROS, sizeof ZEROS) == 1
                   : EVP_EncryptUpdate(context, into, &written, sample, NGTCP2_HP_SAMPLELEN) == 1;
  return is_ok ? 0 : NGTCP2_ERR_CALLBACK_FAILURE;
}

/* Writes a Retry packet in response to `initial`. Returns its length, or a negative number. */
ngtcp2_ssize write_retry(Bytes into, const ngtcp2_pkt_hd *initial, const ngtcp2_cid *scid, Bytes token) {
  ngtcp2_crypto_aead aead = {(void *)EVP_aes_128_gcm(), TAG_BYTES};
  ngtcp2_crypto_aead_ctx key = {cipher_with(aead.native_handle, (const uint8_t *)NGTCP2_RETRY_KEY_V1, true)};
  if (key.native_handle == nullptr) return -1;
  ngtcp2_ssize length = ngtcp2_pkt_write_retry(into.at, into.length, initial->version, &initial->scid, scid,
                                               &initial->dcid, token.at, token.length, seal, &aead, &key);
  EVP_CIPHER_CTX_free(key.native_handle);
  return length;
}

/* Gives a client the fixed key with which it verifies Retry packets. */
bool install_retry_key(ngtcp2_conn *quic) {
  ngtcp2_crypto_aead aead = {(void *)EVP_aes_128_gcm(), TAG_BYTES};
  ngtcp2_crypto_aead_ctx key = {cipher_with(aead.native_handle, (const uint8_t *)NGTCP2_RETRY_KEY_V1, true)};
  if (key.native_handle != nullptr) ngtcp2_conn_set_retry_aead(quic, &aead, &key);
  return key.native_handle != nullptr;
}

static void free_aead(ngtcp2_conn *quic, ngtcp2_crypto_aead_ctx *key, void *self) {
  EVP_CIPHER_CTX_free(key->native_handle);
}

static void free_header_key(ngtcp2_conn *quic, ngtcp2_crypto_cipher_ctx *key, void *self) {
  EVP_CIPHER_CTX_free(key->native_handle);
}

static void fill_random(uint8_t *into, size_t length, const ngtcp2_rand_ctx *unused) { random_bytes(into, length); }

static int fill_challenge(ngtcp2_conn *quic, ngtcp2_path_challenge_data *challenge, void *self) {
  random_bytes(challenge->data, sizeof challenge->data);
  return 0;
}

void protection_callbacks(ngtcp2_callbacks *callbacks) {
  callbacks->recv_client_initial = install_initial_keys;
  callbacks->update_key = update_keys;
  callbacks->encrypt = seal;
  callbacks->decrypt = unseal;
  callbacks->hp_mask = mask_header;
  callbacks->delete_crypto_aead_ctx = free_aead;
  callbacks->delete_crypto_cipher_ctx = free_header_key;
  callbacks->rand = fill_random;
  callbacks->get_path_challenge_data2 = fill_challenge;
}
