import { expect, test } from "vitest";
import { kubernetesSection } from "../../../config/kubernetes-section.ts";
import { makeCustomCertificate } from "../../../testing/custom-certificates.ts";
import type { Secret } from "./core/resources.ts";
import { createTranslatorSettings } from "./translator-settings.ts";

test("readSecret omits the names with which a namespace could replace the default certificate", async () => {
  const names = [
    "shop.test",
    "192.0.2.1",
    "2001:db8::1",
    "*.0.2.1",
    "ams.default-certificate.invalid",
  ];
  const { pem, keyPem } = await makeCustomCertificate({ subject: "CN=shop", names });
  const host = { node: "edge", region: "ams", address: "192.0.2.1", servesHttps: true };
  const { readSecret } = createTranslatorSettings(kubernetesSection.parse({}), host);
  const data = { "tls.crt": btoa(pem), "tls.key": btoa(keyPem) };
  expect(readSecret({ data } as Partial<Secret> as Secret)).toEqual({
    ok: true,
    value: ["shop.test"],
  });
});
