/** The parameters, headers and bodies that the operations of several services share. */
import { z } from "zod";
import { VERSION_HEADER } from "#replica/api/routes/wait-route.ts";
import { PAGE_MAX } from "./list-pages.ts";

export const ApiError = z.object({
  error: z.string().describe("The cause, and usually the fix."),
  code: z.string().describe("A stable error code, such as `STORE_OWNER`."),
  places: z.array(z.string()).optional().describe("For status 422, every invalid field."),
});

/** The JSON errors of Corrosion's routes, most of which have no code. */
export const CorrosionError = ApiError.partial({ code: true });

export const emptyObject = z.object({});

export const version = z
  .int()
  .nullable()
  .describe("The write's transaction number, or null if nothing changed.");

export const WRITE_HEADERS = { [VERSION_HEADER]: "Identifies the write for `GET /v1/wait`." };

export const after = z.string().optional().describe("The `next` of the previous page.");

/** The parameters of a list that is complete by default. */
export const optionalPage = {
  after,
  limit: z.int().min(1).max(PAGE_MAX).optional().describe("Maximum number of results."),
};

export const optionalNext = z
  .string()
  .nullable()
  .optional()
  .describe("The `after` of the next page, if the request was paged.");

export const appName = z
  .string()
  .optional()
  .describe("Selects one app by its ID, or by a hostname or URL that it serves.");

export const appFilter = z.string().optional().describe("Selects the entries of one app.");

export function limitParameter(fallback: number, max: number): z.ZodType {
  return z.int().min(1).max(max).default(fallback).describe("Maximum number of results.");
}

export function timeoutParameter(fallback: string): z.ZodType {
  return z.string().default(fallback).describe("Seconds, or a duration from `1ms` to `10m`.");
}
