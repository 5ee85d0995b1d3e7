-- Rows that match no subscription, whoever has taken them over. The index that
-- this one replaces had those alone that nobody owns.
CREATE INDEX "{prefix}received_unmatched" ON {schema}"{prefix}received" (version, group_name, seq)
  WHERE subscriber = '' AND expires_at IS NULL;
DROP INDEX {schema}"{prefix}received_unowned";
