import { expect, test } from "vitest";
import { incompleteError } from "#replica/store/errors.ts";
import { CERTIFICATE_ROUTES } from "./certificate-routes.ts";

test("deleting a missing certificate fails with STORE_INCOMPLETE on a host that has not synced", async () => {
  const route = CERTIFICATE_ROUTES.find(({ method }) => method === "DELETE");
  const request = { url: new URL("http://api.test/"), segments: { hostname: "shop.test" } };
  const state = {
    backend: () => Promise.resolve({ remove: () => Promise.resolve(false) }),
    completeness: { isComplete: false, awaitComplete: () => Promise.reject(incompleteError()) },
  };
  await expect(route?.handle(request as never, state as never)).rejects.toMatchObject({
    code: "STORE_INCOMPLETE",
  });
});
