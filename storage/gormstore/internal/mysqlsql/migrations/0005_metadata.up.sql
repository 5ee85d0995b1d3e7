-- Paused groups, instance descriptions, throughput history and the audit log, as JSON.
CREATE TABLE IF NOT EXISTS {schema}`{prefix}bus_metadata` (
  kind       VARBINARY(20)  NOT NULL,
  name       VARBINARY(255) NOT NULL,
  expires_at BIGINT         NULL,
  content    MEDIUMBLOB     NOT NULL,
  PRIMARY KEY (kind, name),
  KEY by_expiry (expires_at)
) ENGINE=InnoDB DEFAULT CHARACTER SET=utf8mb4 COLLATE=utf8mb4_bin ROW_FORMAT=DYNAMIC;
