/**
 * Assigns a syntax check to every config key that accepts a glob, a placeholder or a comma-separated list
 * as literal text. A test fails if such a key is missing here.
 */
import {
  headerName,
  hostname,
  matchedPath,
  plainName,
  sentText,
  type Syntax,
  type SyntaxTree,
  unchecked,
} from "#model/settings/foreign-syntax.ts";
import { SETTING_SYNTAX } from "../filters/settings.ts";

/** A secret that consists of a variable's name is easy to guess. The warning does not quote it. */
const secret: Syntax = (text) =>
  /^(?:\$\{[\w:-]+\}|\$[A-Z][A-Z_]+|\{(?:\$|env\.)\w+\}|\{\{.*\}\})$/.test(text)
    ? {
        effect: "variables are not expanded in this key, so the placeholder itself is the secret",
        fix: "write the value, or set the key with a PATINA__ environment variable",
      }
    : null;

const issuer = {
  directory: sentText,
  profile: plainName,
  eab: { key_id: secret, hmac_key: secret },
};
const replica = {
  db: { group: plainName },
  api: { allowed_hosts: hostname, endpoint_name: sentText, authz: { "bearer-token": secret } },
  checkpoints: {
    s3: {
      endpoint: sentText,
      region: plainName,
      access_key_id: secret,
      secret_access_key: secret,
      session_token: secret,
    },
  },
};

export const CONFIG_SYNTAX = {
  ...replica,
  global: replica,
  acme: { ...issuer, fallback: issuer, dns_command: unchecked },
  alerts: { webhook: sentText },
  // The commands and URLs have placeholders of their own.
  autostart: unchecked,
  consul: { token: secret },
  fault: unchecked,
  proxy: {
    app_defaults: SETTING_SYNTAX,
    client_address_header: headerName,
    overload: { exempt_paths: matchedPath },
    region_groups: [plainName, plainName],
    upstream_tls: { server_name: sentText },
  },
  replica: { urgent: [plainName, plainName], corrosion: { api: sentText, token: secret } },
  routing: { socket_directories: plainName },
  sources: {
    host_address: sentText,
    files: { env: unchecked },
    docker: { network: plainName },
    consul: { tag: plainName },
    kubernetes: { url: sentText, default_annotations: unchecked },
  },
  telemetry: { prometheus: { allowed_hosts: hostname } },
  tracing: {
    endpoint: sentText,
    service_name: sentText,
    resource_attributes: [unchecked, sentText],
    headers: sentText,
  },
  // `patina join` has used this URL, and its password may contain any character.
  uplink: { proxy: unchecked },
} as const satisfies SyntaxTree;
