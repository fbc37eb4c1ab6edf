/**
 * Schemas of the orders and authorizations that a CA returns (RFC 8555 section 7.1). CAs omit members
 * or send null where the RFC does not allow it, so only the status is required.
 */
import { z } from "zod";
import { problemSchema } from "./ca-problems.ts";

const optionalText = z.string().min(1).optional().catch(undefined);
const optionalProblem = problemSchema.optional().catch(undefined);

export const orderSchema = z.object({
  status: z.string(),
  authorizations: z.array(z.string()).max(4).optional().catch(undefined),
  finalize: optionalText,
  certificate: optionalText,
  error: optionalProblem,
});
export type OrderResource = z.infer<typeof orderSchema>;

export const challengeSchema = z.object({
  type: z.string().catch(""),
  url: z.string().catch(""),
  status: z.string().catch("pending"),
  token: optionalText,
  error: optionalProblem,
});

export const authorizationSchema = z.object({
  status: z.string(),
  challenges: z.array(challengeSchema).catch([]),
});
export type AuthorizationResource = z.infer<typeof authorizationSchema>;
