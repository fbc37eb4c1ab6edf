/** Describes the certificate routes. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import {
  CertificateView,
  HostnameView,
  InternalRootView,
} from "../../../certificates/certificate-types.ts";
import { after, appFilter, emptyObject, limitParameter } from "../../shared-schemas.ts";
import { LIST_MAX, STATES } from "./certificate-routes.ts";

const file = z.string().describe("PEM text, or the base64 of a DER or PKCS #12 file.");
const next = z.string().nullable();

export const SCHEMAS = { Certificate: CertificateView, HostnameCertificates: HostnameView };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/certificates": {
    id: "listCertificates",
    summary: "List hostnames with their certificates and ACME status",
    query: {
      after,
      limit: limitParameter(LIST_MAX, LIST_MAX),
      app: appFilter,
      state: z.enum(STATES).optional().describe("Lists only the hostnames in this state."),
    },
    response: z.object({ certificates: z.array(HostnameView), next }),
  },
  "GET /v1/certificates/{hostname}": {
    id: "getCertificates",
    summary: "Read a hostname's certificates, ACME status and DNS records",
    response: HostnameView,
  },
  "PUT /v1/certificates/{hostname}": {
    id: "uploadCertificate",
    summary: "Store a certificate and its key for a hostname",
    body: z.strictObject({
      certificate: file,
      key: file.optional(),
      password: z.string().optional(),
    }),
    response: z.object({ changed: z.boolean(), warnings: z.array(z.string()) }),
  },
  "DELETE /v1/certificates/{hostname}": {
    id: "deleteCertificate",
    summary: "Delete a hostname's certificate",
    query: { source: CertificateView.shape.source.default("uploaded") },
    response: emptyObject,
  },
  "POST /v1/certificates/{hostname}/renew": {
    id: "renewCertificate",
    summary: "Request the renewal of a certificate from ACME",
    response: emptyObject,
  },
  "GET /v1/certificates/-/root": {
    id: "getInternalRoot",
    summary: "Read the root certificate of the internal CA",
    response: InternalRootView,
  },
  "POST /v1/certificates/-/reseal": {
    id: "resealCertificates",
    summary: "Encrypt one page of the stored keys to the current edge key",
    query: {
      after,
      discard: z.boolean().optional().describe("Deletes the records that cannot be decrypted."),
    },
    response: z.object({ resealed: z.int(), unreadable: z.array(z.string()), next }),
  },
};
