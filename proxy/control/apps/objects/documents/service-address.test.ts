import { expect, test } from "vitest";
import { readDocument } from "./documents.ts";

const read = (service: object): ReturnType<typeof readDocument<"machines">> =>
  readDocument("machines", "m", {
    app: "a",
    state: "started",
    services: [{ name: "web", ...service }],
  });

test.each([
  ["localhost:3000", "localhost:3000", "http"],
  ["shop_web_1.internal.:80", "shop_web_1.internal.:80", "http"],
  ["bücher.example:80", "xn--bcher-kva.example:80", "http"],
  ["http://127.0.0.1:3000/", "127.0.0.1:3000", "http"],
  ["HTTP://Web", "web:80", "http"],
  ["https://[2001:db8::1]", "[2001:db8::1]:443", "https"],
])("the service address %s is read as %s with %s", (written, address, protocol) => {
  expect(read({ address: written })).toMatchObject({
    value: { document: { services: [{ address, protocol }] } },
  });
});

test.each([
  "web",
  "web:0",
  "web:80/",
  "127.1:80",
  "0x7f000001:80",
  "*.web:80",
  "a..b:80",
  "ftp://web:21",
  "http://web/path",
  "http://web?query",
  "http://user@web",
  "http://0.0.0.0:80",
  "http://[fe80::1]",
])("the service address %s is rejected", (address) => {
  expect(read({ address })).toMatchObject({
    error: [expect.stringMatching(/^services.0.address/)],
  });
});

test("a service's protocol may refine its URL's scheme, but not contradict it", () => {
  expect(read({ address: "http://web", protocol: "h2c" }).ok).toBe(true);
  expect(read({ address: "https://web", protocol: "http" })).toMatchObject({
    error: [expect.stringContaining("https or h2")],
  });
});
