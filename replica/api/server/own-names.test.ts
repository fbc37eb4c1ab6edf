import { expect, test } from "vitest";
import { ownNames } from "./own-names.ts";

test("ownNames returns the hostname, its aliases from the hosts file and its search domain forms", () => {
  const hosts = "127.0.0.1 localhost\n127.0.1.1\tEdge1.old.example  edge1 # www\n10.0.0.2 edge2";
  const resolver = "nameserver 192.0.2.53\nsearch fra.example. example\n";
  const names = ["edge1", "edge1.old.example", "edge1.fra.example", "edge1.example"];
  expect(ownNames({ hostName: "Edge1", hosts, resolver })).toEqual(names);
  const bare = ownNames({ hostName: "edge1.fra.example", hosts: "", resolver: "" });
  expect(bare).toEqual(["edge1.fra.example", "edge1"]);
});
