-- Paused groups, instance descriptions, throughput history and the audit log, as JSON.
CREATE TABLE "{prefix}bus_metadata" (
  kind       BLOB NOT NULL,
  name       BLOB NOT NULL,
  expires_at INTEGER,
  content    BLOB NOT NULL,
  PRIMARY KEY (kind, name)
);
CREATE INDEX "{prefix}metadata_expiry" ON "{prefix}bus_metadata" (expires_at);
