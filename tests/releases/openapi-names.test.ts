/** Generated clients name their types after the schemas, and their methods after the operation IDs. */
import { expect, test } from "vitest";
import { printOpenApiDocument } from "#proxy/control/openapi/openapi-document.ts";
import released from "../vectors/openapi-names.json" with { type: "json" };

interface Document {
  readonly paths: Record<string, Record<string, { readonly operationId: string }>>;
  readonly components: { readonly schemas: object };
}

test("the OpenAPI document keeps every schema name and operation ID that a release has had", async () => {
  const { paths, components } = JSON.parse(await printOpenApiDocument()) as Document;
  const ids = Object.values(paths).flatMap((byMethod) =>
    Object.values(byMethod).map(({ operationId }) => operationId),
  );
  expect(released.schemas.filter((name) => !(name in components.schemas))).toEqual([]);
  expect(released.operations.filter((id) => !ids.includes(id))).toEqual([]);
});
