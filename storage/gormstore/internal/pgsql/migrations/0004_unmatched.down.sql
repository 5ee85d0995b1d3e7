CREATE INDEX "{prefix}received_unowned" ON {schema}"{prefix}received" (version, group_name, subscriber, seq)
  WHERE owner IS NULL AND expires_at IS NULL;
DROP INDEX {schema}"{prefix}received_unmatched";
