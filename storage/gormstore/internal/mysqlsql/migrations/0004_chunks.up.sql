-- The headers, then the body, of received messages that are larger than
-- max_allowed_packet, in order of number. id is that of the row they arrived for.
CREATE TABLE IF NOT EXISTS {schema}`{prefix}chunks` (
  id         BINARY(16)     NOT NULL,
  number     INT            NOT NULL,
  version    VARBINARY(20)  NOT NULL,
  group_name VARBINARY(255) NOT NULL,
  message_id VARBINARY(255) NOT NULL,
  content    LONGBLOB       NOT NULL,
  PRIMARY KEY (id, number),
  KEY by_number (number)
) ENGINE=InnoDB DEFAULT CHARACTER SET=utf8mb4 COLLATE=utf8mb4_bin ROW_FORMAT=DYNAMIC;
