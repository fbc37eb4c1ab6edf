/** Runs a read for all edges against edges that are functions. */
import type { ServiceRequest } from "../../service.ts";
import { type ClusterEdges, type Gather, serveRead } from "./cluster-edges.ts";
import type { Departure } from "./departures.ts";

export interface FakeCluster<Part> {
  /** An edge that throws is unreachable. */
  readonly edges: Readonly<Record<string, (query: URLSearchParams) => Part>>;
  /** The departures that each edge reports. */
  readonly departures?: readonly Departure[];
}

/** Returns the response that a client with a cluster token gets. */
export async function readAll<Part, Body extends object>(
  { edges, departures = [] }: FakeCluster<Part>,
  query: Record<string, string>,
  combine: (gather: Gather<Part>) => Promise<Body>,
): Promise<Body> {
  const callAll = (_request: unknown, names: readonly string[], { path }: { path: string }) => {
    const result = { replies: new Map(), failures: [] as object[] };
    for (const [node, edge] of Object.entries(edges).filter(([name]) => names.includes(name))) {
      try {
        const part = edge(new URL(path, "http://edge").searchParams);
        result.replies.set(node, { status: 200, body: { part, departures } });
      } catch (error) {
        result.failures.push({ node, code: "MEMBER_UNREACHABLE", error: String(error) });
      }
    }
    return Promise.resolve(result);
  };
  let text = "";
  const request = {
    url: new URL(`http://member/v1/list?${new URLSearchParams(query).toString()}`),
    token: { scope: "admin", cluster: true },
    via: [],
    response: { writeHead() {}, end: (body: string) => (text = body) },
  };
  const cluster = {
    members: { callAll },
    roster: { edges: Object.keys(edges).map((name) => [name, `actor-of-${name}`]) },
    departures: () => [],
  };
  const unexpected = (): never => {
    throw new Error("the member has responded only for itself");
  };
  await serveRead(request as unknown as ServiceRequest, cluster as unknown as ClusterEdges, {
    own: unexpected,
    part: unexpected,
    combine,
  });
  return JSON.parse(text) as Body;
}
