-- The cluster's API tokens, without their secrets. The table stays empty until a cluster token is created.
-- proxy/control/apps/tokens/cluster/token-rows.ts defines its contents.
CREATE TABLE patina_tokens (
  -- The SHA-256 hash of a token's secret, or signer:HOST.
  id TEXT NOT NULL,
  -- The pin of the CA that has signed the record, or 'revoked' or 'protected'.
  kind TEXT NOT NULL,
  record TEXT NOT NULL DEFAULT '',
  PRIMARY KEY (id, kind)
);
