import { DEFAULT_CIPHERS } from "node:tls";
import { expect, test } from "vitest";
import { listenerCiphers } from "./cipher-list.ts";

test("listenerCiphers is Node's default list without RSA key exchange", () => {
  expect(listenerCiphers().split(":").toSorted()).toEqual(
    [...DEFAULT_CIPHERS.split(":"), "!kRSA"].toSorted(),
  );
});

test("listenerCiphers does not reorder an operator's list", () => {
  const given = "TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256";
  expect(listenerCiphers(given)).toBe(given);
});
