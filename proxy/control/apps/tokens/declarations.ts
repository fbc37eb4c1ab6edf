/** Declares the errors and the table of tokens. The API server itself declares `TOKEN_SCOPE`. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const TOKENS_DECLARATIONS: ServiceDeclarations = {
  errors: {
    HOSTNAME_INVALID: {
      meaning: "a custom domain is not a valid DNS name",
      effect: "none",
      retryable: false,
      httpStatus: 422,
    },
    TOKEN_QUOTA: {
      meaning: "the app has as many machines, hostnames or settings as the token's quota allows",
      effect: "none",
      retryable: false,
      httpStatus: 403,
    },
    TOKEN_RATE: {
      meaning:
        "the token has used its quota of writes per minute, or the hostname its limit of renewals",
      effect: "none",
      retryable: true,
      httpStatus: 429,
    },
    TOKEN_UNVERIFIED: {
      meaning: "no edge could check an app token's new hostname, app or access rule",
      effect: "none",
      retryable: true,
      httpStatus: 503,
    },
    TOKEN_CONFLICT: {
      meaning:
        "the token cannot be created: its name is in use, the host or cluster has too many tokens, or" +
        " `api.authz.required` is false",
      effect: "none",
      retryable: false,
      httpStatus: 409,
    },
    TOKEN_SIGNER: {
      meaning: "this host cannot create cluster tokens, because it is not a signer",
      effect: "none",
      retryable: false,
      httpStatus: 409,
    },
    TOKEN_UNAVAILABLE: {
      meaning:
        "this host cannot check cluster tokens before its first sync, or after a restore until they are confirmed",
      effect: "none",
      retryable: true,
      httpStatus: 503,
    },
    TOKEN_UNCONFIRMED: {
      meaning: "a live member has not confirmed the revocation of a cluster token",
      effect: "the revocation is stored, and continues to replicate",
      retryable: true,
      exit: "refused",
    },
    TOKEN_FILE: {
      meaning: "the file with the scoped tokens cannot be read or written",
      effect: "no token was created; a revoked token is rejected only until the next restart",
      retryable: true,
      httpStatus: 503,
    },
  },
  tables: [
    {
      name: "patina_tokens",
      schema: new URL("../../../../replica/schema/patina_tokens.sql", import.meta.url),
      isUrgent: true,
    },
  ],
};
