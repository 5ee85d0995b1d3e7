-- Paused groups, instance descriptions, throughput history and the audit log, as JSON.
CREATE TABLE {schema}"{prefix}bus_metadata" (
  kind       bytea NOT NULL,
  name       bytea NOT NULL,
  expires_at timestamptz,
  content    bytea NOT NULL,
  PRIMARY KEY (kind, name)
);
CREATE INDEX "{prefix}metadata_expiry" ON {schema}"{prefix}bus_metadata" (expires_at);
