import { expect, test } from "vitest";
import { machineProblem, parseGrant, restrictedOwnerOf, type Grant } from "./grants.ts";

const EVERYTHING = ["0.0.0.0/0", "::/0"];

test.each([
  [[], "192.0.2.7:80", null],
  [[], "192.0.2.8:80", "outside the networks"],
  [["10.0.0.0/24"], "10.0.0.9:80", null],
  [["10.0.0.0/24"], "192.0.2.7:80", "outside the networks"],
  [["fdaa::/16"], "[FDAA::1]:80", null],
  [EVERYTHING, "127.0.0.1:8081", "loopback"],
  [EVERYTHING, "[::1]:8081", "loopback"],
  [["127.0.0.0/8"], "127.0.0.2:80", null],
  [EVERYTHING, "0.0.0.0:80", "reserved"],
  [["169.254.169.254"], "169.254.169.254:80", "metadata"],
  [EVERYTHING, "[fd00:ec2::254]:80", "metadata"],
  [EVERYTHING, "100.100.100.200:80", "metadata"],
  [EVERYTHING, "[64:ff9b::a9fe:a9fe]:80", "metadata"],
  [EVERYTHING, "[::ffff:127.0.0.1]:80", "not a plain IP address"],
  [EVERYTHING, "0177.0.0.1:80", "not a plain IP address"],
  [EVERYTHING, "web.internal:80", "not a plain IP address"],
  [EVERYTHING, "192.0.2.1:8081", "belongs to the host edge-1"],
  [["192.0.2.1"], "192.0.2.1:80", null],
])(
  "machineProblem with the networks %j and the address %s returns %s",
  (networks, address, text) => {
    const problem = problemOf([{ apps: ["a"], networks }], { address });
    expect(problem).toEqual(text === null ? null : expect.stringContaining(text));
  },
);

test("machineProblem does not combine the app of one grant with the network of another", () => {
  const grants = [
    { apps: ["a"], networks: ["10.0.0.0/24"] },
    { apps: ["b"], networks: ["10.0.1.0/24"] },
  ];
  expect(problemOf(grants, { appId: "b", address: "10.0.1.1:80" })).toBeNull();
  expect(problemOf(grants, { appId: "a", address: "10.0.1.1:80" })).toContain("outside");
});

test("machineProblem rejects another app, another region and the protocol of gateways", () => {
  const grants = [{ apps: ["a"], networks: [] }];
  expect(problemOf(grants, { appId: "b" })).toBe(
    "the app b is not granted to the host r or its pool blue",
  );
  expect(problemOf(grants, { region: "fra" })).toContain("not the region of its host");
  expect(problemOf(grants, { protocol: "patina-gateway" })).toContain("only edges");
});

test.each([
  "",
  "null",
  "{}",
  '{"apps":["a"]}',
  '{"apps":"a","networks":[]}',
  '{"apps":["a"],"networks":["x"]}',
])("parseGrant returns null for the column %j", (column) => expect(parseGrant(column)).toBeNull());

test("restrictedOwnerOf ignores a machine with a tilde in its ID that another host wrote with SQL", () => {
  expect(["r", "", "w"].map((owner) => restrictedOwnerOf("r~1", owner))).toEqual(["r", "r", null]);
});

function problemOf(
  grants: readonly Grant[],
  { appId = "a", region = "ams", address = "192.0.2.7:80", protocol = "http" },
): string | null {
  const identity = { name: "r", region: "ams", pool: "blue", ip: "192.0.2.7" };
  return machineProblem(
    { identity, grants: grants.map((grant) => parseGrant(JSON.stringify(grant))!) },
    { appId, region, services: [{ name: "web", address, protocol }] },
    (ip) => (ip === "192.0.2.1" ? "edge-1" : null),
  );
}
