/** Tests the load that the DNS check puts on a recursive resolver. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { decode, encode } from "dns-packet";
import { expect, onTestFinished, test } from "vitest";
import { useIssuers } from "./issuer-fixture.ts";

const { issuerWith } = useIssuers();
const SERVFAIL = 2;

test("the check of a new name that cannot be resolved sends one query and one retry", async () => {
  const types: unknown[] = [];
  const resolver = createSocket("udp4", (bytes, { port, address }) => {
    const { id, questions = [] } = decode(bytes);
    types.push(questions[0]?.type);
    resolver.send(encode({ type: "response", id, flags: SERVFAIL, questions }), port, address);
  });
  onTestFinished(() => void resolver.close());
  await once(resolver.bind(0, "127.0.0.1"), "listening");
  const { checkDns } = issuerWith({
    directory: "https://ca.test/directory",
    check_dns: true,
    addresses: ["127.0.0.1"],
    dns_servers: [`127.0.0.1:${resolver.address().port}`],
  });
  expect((await checkDns("shop.test")).problem?.cause).toBe("lookup");
  expect(types).toEqual(["A", "A"]);
});
