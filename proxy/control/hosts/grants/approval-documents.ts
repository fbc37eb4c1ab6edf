/** Defines the record of an approval. The API and the rows of `#model/rows/approvals.ts` use the same JSON. */
import { z } from "zod";
import { type ApprovalKey, approvalKeyOf } from "#model/rows/approvals.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import { SETTINGS_LENGTH_MAX } from "#model/settings/settings-schema.ts";
import type { JsonOf } from "#replica/api/api-description.ts";

const fields = {
  has_added_app: z.boolean().describe("Whether an approval has created the app's row."),
  has_added_grant: z
    .boolean()
    .describe("Whether an approval has added the app to the host's grant."),
  has_gaps: z.boolean().describe("Whether approvals without a record may have preceded this one."),
  hostnames: z
    .array(z.object({ id: z.string(), is_added: z.boolean() }))
    .describe("The hostnames that approvals have added or changed."),
  values: z
    .array(z.object({ name: z.string(), digest: z.string() }))
    .describe("The settings and the fields of hostnames that approvals have written."),
};

export const approvalDocument = z
  .object(fields)
  .refine(
    (record) => JSON.stringify(record).length <= SETTINGS_LENGTH_MAX,
    `at most ${SETTINGS_LENGTH_MAX} characters of JSON; delete unused hostnames with --prune`,
  );

export const listedApproval = z.object({ app: z.string(), host: z.string(), ...fields });

export type ApprovalRecord = JsonOf<typeof approvalDocument>;
export type Approval = ApprovalKey & ApprovalRecord;

/** Returns null if the row has not arrived completely, or is not a record. */
export function parseApproval(rowId: string, column: unknown): Approval | null {
  const { data } = approvalDocument.safeParse(parseObject(String(column)));
  return data === undefined ? null : { ...approvalKeyOf(rowId), ...data };
}
