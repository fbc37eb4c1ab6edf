/** Describes the token routes, using the schemas that validate new and stored tokens. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import { HistoryEntry } from "../../../table-builder/views/view-schemas.ts";
import { appFilter, optionalNext, optionalPage } from "../../shared-schemas.ts";
import { REQUEST, TOKENS } from "./token-documents.ts";

const names = (description: string) => z.array(z.string()).describe(description);
const shapes = TOKENS.element.options.map(({ shape: { sha256: _sha256, ...fields } }) => ({
  ...fields,
  cluster: z.boolean().optional().describe("True if every member accepts the token."),
  created_by: z
    .string()
    .optional()
    .describe("The token that has created this one, unless that was a host's admin token."),
  ...("app" in fields && {
    hosts: names("The hosts on which a cluster token's networks apply.").optional(),
  }),
}));
const secret = z.string().describe("The secret, which cannot be read again.");
const outcome = {
  unconfirmed: names("Live members that have not confirmed a cluster token's change.").optional(),
  offline: names("Members that receive the change when they return.").optional(),
  warnings: names("Likely mistakes in the request.").optional(),
};
const lastUse = z.int().nullable().describe("The last request on any member that has responded.");
const unreachable = names("The members that did not respond, whose records are missing.");
const Token = z.union(shapes.map((shape) => z.object({ ...shape, last_used_at: lastUse })));
const NewToken = z.union(shapes.map((shape) => z.object({ ...shape, token: secret, ...outcome })));
const TokenHistory = z.object({
  requests: z
    .array(
      z.object({
        time: z.number(),
        host: z.string().describe("The member that received the request."),
        token_created_at: z.number().describe("Distinguishes tokens with the same name."),
        method: z.string(),
        path: z.string(),
        status: z.int().nullable().describe("Null if the request was aborted."),
        client: z.string().nullable().describe("The client's IP address."),
        detail: z.string().optional(),
      }),
    )
    .describe("Every write, and one read per minute and member."),
  changes: z.array(HistoryEntry).describe("The resulting routing changes. Only an edge has them."),
  unreachable,
  truncated: names("The members that have dropped earlier writes of the token."),
  next: z.number().nullable().describe("The value of `before` for the next page, or null."),
  warnings: names("Set if the name is unknown.").optional(),
});
const time = z.number().optional().describe("A time in Unix milliseconds.");

export const SCHEMAS = { TokenRequest: REQUEST, Token, NewToken, TokenHistory };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/tokens": {
    id: "listTokens",
    summary: "List the cluster's tokens and, except for a cluster token, this host's",
    query: { ...optionalPage, app: appFilter },
    response: z.object({
      tokens: z.array(Token),
      next: optionalNext,
      unreachable: unreachable.optional(),
    }),
  },
  "POST /v1/tokens": {
    id: "createToken",
    summary: "Create a token for this host or its cluster",
    body: REQUEST,
    response: NewToken,
  },
  "DELETE /v1/tokens/{name}": {
    id: "revokeToken",
    summary: "Revoke a token, abort its requests, and wait for the live members",
    query: {
      cluster: z.boolean().optional().describe("Ignores a host token of the same name."),
    },
    response: z.object({
      ...outcome,
      created_tokens: z
        .array(z.object({ name: z.string(), scope: z.string(), created_by: z.string() }))
        .optional()
        .describe(
          "The valid tokens that it has created, also indirectly. Admin tokens come first.",
        ),
    }),
  },
  "GET /v1/tokens/{name}/history": {
    id: "getTokenHistory",
    summary: "List what a current or revoked token has done on all members, newest first",
    query: { since: time, before: time, limit: z.int().min(1).max(1_000).optional() },
    response: TokenHistory,
  },
  "POST /v1/tokens/-/confirm": {
    id: "confirmTokens",
    summary: "Accept the cluster tokens again after a restore without a surviving member",
    response: z.object({ confirmed: z.int().describe("The number of tokens that became valid.") }),
  },
};
