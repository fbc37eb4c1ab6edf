/** The direct messages of the expiry service. Each is a JSON array whose first element is its kind. */
import { z } from "zod";
import { jsonCodec } from "../../request-topic.ts";

const requestSchema = z.union([
  // Requests `absences`. The other kinds have no response.
  z.tuple([z.literal("query")], z.unknown()),
  // Reports the expiry of a live host, as name, actor ID and version, to the member that must renew its rows.
  z.tuple([z.literal("expired"), z.string(), z.string(), z.number()], z.unknown()),
  // Announces the name of an edge that has no row in `nodes`.
  z.tuple([z.literal("edge"), z.string()], z.unknown()),
]);
/** Lists actor IDs, with the milliseconds for which each has been down. */
const responseSchema = z.tuple(
  [z.literal("absences")],
  z.tuple([z.string(), z.int()], z.unknown()),
);

export type ExpiryRequest = z.infer<typeof requestSchema>;
export type ExpiryResponse = z.infer<typeof responseSchema>;

export const EXPIRY_TOPIC = {
  name: "expiry",
  request: jsonCodec(requestSchema),
  response: jsonCodec(responseSchema),
};
/** Number of absences that fit a direct message. */
export const ABSENCES_PER_MESSAGE = 16;
export const NAME_LENGTH_MAX = 128;
