/** Describes the routes for recent requests. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import {
  RecentRequests,
  RecordedAttempt,
  RecordedRequest,
  RequestKind,
} from "../../../data-plane/request-types.ts";
import { after, appName, limitParameter } from "../../shared-schemas.ts";
import { DEFAULT_LIMIT } from "./request-selection.ts";
import { REQUESTS_MAX } from "./request-store.ts";

export const SCHEMAS = { RecentRequests, RecordedRequest, RecordedAttempt };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/requests": {
    id: "listRequests",
    summary:
      "List the recent slow and failed requests of this edge, or with a cluster token of all edges",
    query: {
      app: appName,
      kind: RequestKind.optional(),
      status: z
        .string()
        .optional()
        .describe("Statuses such as `502`, classes such as `5xx`, or `none`, separated by commas."),
      after,
      limit: limitParameter(DEFAULT_LIMIT, REQUESTS_MAX),
    },
    response: RecentRequests,
  },
  "GET /v1/requests/{id}": {
    id: "getRequest",
    summary: "Read a recent request by its `X-Request-Id`",
    response: RecordedRequest,
  },
};
