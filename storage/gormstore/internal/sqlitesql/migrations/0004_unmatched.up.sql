-- Rows that match no subscription, whoever has taken them over. The index that
-- this one replaces had those alone that nobody owns.
CREATE INDEX "{prefix}received_unmatched" ON "{prefix}received" (version, group_name)
  WHERE subscriber = '' AND expires_at IS NULL;
DROP INDEX "{prefix}received_unowned";
