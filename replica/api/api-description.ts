/** The types with which routes describe their requests and responses for the OpenAPI document. */
import type { z } from "zod";

/** The exports of an `operations.ts` module. It is loaded only to generate the document. */
export interface ApiDescription {
  /** Operations by their route's method and path, such as `GET /v1/apps/{id}`. */
  readonly OPERATIONS: Readonly<Record<string, Operation>>;
  /** Schemas that get a name in the document, and therefore a type in generated clients. */
  readonly SCHEMAS?: Readonly<Record<string, z.ZodType>>;
}

export interface Operation {
  /** The function's name in generated clients. Changing it breaks them. */
  readonly id: string;
  readonly summary: string;
  readonly query?: Readonly<Record<string, z.ZodType>>;
  /** The JSON request body. */
  readonly body?: z.ZodType;
  /** The body of a 200 response: JSON, a stream of JSON lines, or plain text. */
  readonly response: z.ZodType | { readonly line: z.ZodType } | "text";
  /** The JSON bodies of failures that do not have the usual form, by status or range such as `5XX`. */
  readonly failures?: Readonly<Record<string, z.ZodType>>;
  /** Descriptions of the 200 response's headers, by name. */
  readonly headers?: Readonly<Record<string, string>>;
}

/** The read-only type of the JSON that a schema describes. */
export type JsonOf<Schema extends z.ZodType> = DeepReadonly<z.infer<Schema>>;

type DeepReadonly<Value> = { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> };
