/*
 * Parses certificates and keys once, so that a connection can use them without a context of its own.
 * A context takes 18 KiB and 350 microseconds before it holds any certificate.
 */
#include "tls-context.h"
#include <openssl/core_names.h>
#include <openssl/err.h>

static const napi_type_tag INTERMEDIATE_TAG = {0x7061746e61746c73, 0x696e7465726d6431};

static napi_value tagged(napi_env env, void *pointer, napi_finalize end, const napi_type_tag *tag) {
  napi_value result = nullptr;
  napi_create_external(env, pointer, end, nullptr, &result);
  napi_type_tag_object(env, result, tag);
  return result;
}

static napi_value fail(Call *call) {
  if (call->is_ok) napi_throw_error(call->env, nullptr, "the certificate or its key is invalid");
  ERR_clear_error();
  return nullptr;
}

static X509 *certificate_at(Call *call, int index) {
  Bytes der = bytes_of(call, call->args[index]);
  const unsigned char *at = der.at;
  return call->is_ok ? d2i_X509(nullptr, &at, (long)der.length) : nullptr;
}

/*
 * OpenSSL encodes every P-256 key as: P256_HEAD | private scalar | P256_MIDDLE | uncompressed point.
 * These are the PKCS #8 (RFC 5208) and ECPrivateKey (RFC 5915) headers.
 */
static const unsigned char P256_HEAD[] = {
    0x30, 0x81, 0x87, 0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86,
    0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d,
    0x03, 0x01, 0x07, 0x04, 0x6d, 0x30, 0x6b, 0x02, 0x01, 0x01, 0x04, 0x20};
static const unsigned char P256_MIDDLE[] = {0xa1, 0x44, 0x03, 0x42, 0x00};
constexpr int SCALAR_BYTES = 32;
constexpr int POINT_BYTES = 65;

/*
 * Imports a P-256 key in that encoding without OpenSSL's decoders, which try several key types in turn.
 * Returns NULL for any other input.
 */
static EVP_PKEY *import_p256(Bytes der) {
  if (der.length != sizeof P256_HEAD + SCALAR_BYTES + sizeof P256_MIDDLE + POINT_BYTES) return nullptr;
  unsigned char *scalar = der.at + sizeof P256_HEAD, *middle = scalar + SCALAR_BYTES;
  if (memcmp(der.at, P256_HEAD, sizeof P256_HEAD) != 0) return nullptr;
  if (memcmp(middle, P256_MIDDLE, sizeof P256_MIDDLE) != 0) return nullptr;
  // A parameter holds its integer in the host's byte order.
  unsigned char native[SCALAR_BYTES];
  bool is_little_endian = __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__;
  for (int at = 0; at < SCALAR_BYTES; at++) native[at] = scalar[is_little_endian ? SCALAR_BYTES - 1 - at : at];
  OSSL_PARAM parts[] = {
      OSSL_PARAM_utf8_string(OSSL_PKEY_PARAM_GROUP_NAME, "prime256v1", 10),
      OSSL_PARAM_BN(OSSL_PKEY_PARAM_PRIV_KEY, native, sizeof native),
      OSSL_PARAM_octet_string(OSSL_PKEY_PARAM_PUB_KEY, middle + sizeof P256_MIDDLE, POINT_BYTES),
      OSSL_PARAM_END,
  };
  EVP_PKEY *key = nullptr;
  EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(nullptr, "EC", nullptr);
  bool is_ok = context != nullptr && EVP_PKEY_fromdata_init(context) == 1 &&
               EVP_PKEY_fromdata(context, &key, EVP_PKEY_KEYPAIR, parts) == 1;
  EVP_PKEY_CTX_free(context);
  OPENSSL_cleanse(native, sizeof native);
  return is_ok ? key : nullptr;
}

static EVP_PKEY *key_at(Call *call, int index) {
  Bytes der = bytes_of(call, call->args[index]);
  EVP_PKEY *imported = call->is_ok ? import_p256(der) : nullptr;
  if (imported != nullptr) return imported;
  const unsigned char *at = der.at;
  PKCS8_PRIV_KEY_INFO *info = call->is_ok ? d2i_PKCS8_PRIV_KEY_INFO(nullptr, &at, (long)der.length) : nullptr;
  EVP_PKEY *key = info == nullptr ? nullptr : EVP_PKCS82PKEY(info);
  PKCS8_PRIV_KEY_INFO_free(info);
  return key;
}

static void free_intermediate(napi_env, void *certificate, void *) {
  X509_free(certificate);
}

napi_value parse_intermediate(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  X509 *certificate = certificate_at(&call, 0);
  if (certificate == nullptr) return fail(&call);
  return tagged(env, certificate, free_intermediate, &INTERMEDIATE_TAG);
}

static void clear(Credential *credential) {
  EVP_PKEY_free(credential->key);
  X509_free(credential->leaf);
  sk_X509_pop_free(credential->chain, X509_free);
  *credential = (Credential){0};
}

static void free_credential(napi_env, void *credential, void *) {
  clear(credential);
  free(credential);
}

static bool add_intermediates(Call *call, STACK_OF(X509) *chain, napi_value list) {
  uint32_t count = 0;
  require(call, napi_get_array_length(call->env, list, &count) == napi_ok, "expected an array");
  for (uint32_t at = 0; call->is_ok && at < count; at++) {
    napi_value one = nullptr;
    napi_get_element(call->env, list, at, &one);
    X509 *certificate = external_of(call, one, &INTERMEDIATE_TAG);
    if (call->is_ok && X509_add_cert(chain, certificate, X509_ADD_FLAG_UP_REF) != 1) return false;
  }
  return call->is_ok;
}

napi_value create_credential(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  Credential *credential = calloc(1, sizeof *credential);
  if (credential == nullptr) return fail(&call);
  credential->key = key_at(&call, 0);
  credential->leaf = certificate_at(&call, 1);
  credential->chain = sk_X509_new_null();
  bool is_parsed = credential->key != nullptr && credential->leaf != nullptr && credential->chain != nullptr;
  if (is_parsed && add_intermediates(&call, credential->chain, call.args[2])) {
    ERR_clear_error();
    return tagged(env, credential, free_credential, &CREDENTIAL_TAG);
  }
  free_credential(env, credential, nullptr);
  return fail(&call);
}

napi_value release_credential(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Credential *credential = credential_at(&call, 0);
  if (call.is_ok) clear(credential);
  return nullptr;
}

Credential *credential_at(Call *call, int index) {
  Credential *credential = external_of(call, call->args[index], &CREDENTIAL_TAG);
  require(call, credential != nullptr && credential->key != nullptr, "the credential was released");
  return credential;
}
