CREATE INDEX "{prefix}received_unowned" ON "{prefix}received" (version, group_name, subscriber)
  WHERE owner IS NULL AND expires_at IS NULL;
DROP INDEX "{prefix}received_unmatched";
