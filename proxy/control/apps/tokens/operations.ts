/** Describes the token routes, using the schemas that validate new and stored tokens. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import { appFilter, emptyObject, optionalNext, optionalPage } from "../../shared-schemas.ts";
import { REQUEST, TOKENS } from "./token-documents.ts";

const listed = TOKENS.element.options.map(({ shape: { sha256: _sha256, ...fields } }) =>
  z.object(fields),
);
const secret = z.string().describe("The secret, which cannot be read again.");
const warnings = z.array(z.string()).optional().describe("Likely mistakes in the request.");
const Token = z.union(listed);
const NewToken = z.union(
  listed.map(({ shape }) => z.object({ ...shape, token: secret, warnings })),
);

export const SCHEMAS = { TokenRequest: REQUEST, Token, NewToken };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/tokens": {
    id: "listTokens",
    summary: "List this host's scoped tokens",
    query: { ...optionalPage, app: appFilter },
    response: z.object({ tokens: z.array(Token), next: optionalNext }),
  },
  "POST /v1/tokens": {
    id: "createToken",
    summary: "Create a scoped token",
    body: REQUEST,
    response: NewToken,
  },
  "DELETE /v1/tokens/{name}": {
    id: "revokeToken",
    summary: "Revoke a token, and abort its requests",
    response: emptyObject,
  },
};
