/** Recognizes the response headers that contain a checksum, which is wrong once the edge changes the body. */

/**
 * Returns whether clients may compare a header with the bytes that they receive, so that a range must not inherit
 * it. Besides the standard headers, these are the checksums of S3, DynamoDB, Google Cloud Storage and Azure.
 */
export function isContentDigest(name: string): boolean {
  return CONTENT_DIGESTS.includes(name) || name.startsWith("x-amz-checksum-");
}

/** Also includes the digests of the complete representation, which a range keeps (RFC 9530 section 3). */
export function isDigest(name: string): boolean {
  return isContentDigest(name) || name === "repr-digest" || name === "digest";
}

const CONTENT_DIGESTS = [
  "content-md5",
  "content-digest",
  "x-amz-crc32",
  "x-goog-hash",
  "x-ms-content-crc64",
];
