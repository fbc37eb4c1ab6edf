import { expect, test, vi } from "vitest";
import { createObjectStore } from "./object-store.ts";

test.each([
  [11, 1],
  [10, 0],
])(
  "a certificate from time %i replaces a longer-lived one from time 10 %i times",
  async (issuedMs, count) => {
    const putCertificate = vi.fn<() => Promise<boolean>>().mockResolvedValue(true);
    const uploaded = { notBeforeMs: 10, notAfterMs: 1_000 };
    const store = createObjectStore({
      backend: { get: () => Promise.resolve(null) } as never,
      certificates: { get: () => Promise.resolve({ uploaded } as never), putCertificate },
      runsElsewhere: () => Promise.resolve(false),
      node: "here",
      region: "ams",
    });
    await store.putCertificate("shop.test", { chain: "", key: "" }, issuedMs);
    expect(putCertificate).toHaveBeenCalledTimes(count);
  },
);
