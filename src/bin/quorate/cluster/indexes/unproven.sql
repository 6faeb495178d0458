-- The user's indexes and partitions that are not provably free of text, each with the way to prove it. Objects from the number
-- 16384 on are the user's.
WITH scalars AS (
  SELECT oid, typarray FROM pg_type
  WHERE typtype = 'e' OR oid < 10000 AND (typcategory IN ('B', 'D', 'G', 'I', 'N', 'R', 'T', 'V') OR typname IN ('uuid', 'bytea'))
), keys AS (
  SELECT indexrelid AS relation, indrelid AS owner, indkey::int2[] AS columns, indclass::oid[] AS classes,
    indexprs IS NOT NULL OR indpred IS NOT NULL AS has_expression
  FROM pg_index WHERE indisready
  UNION ALL SELECT relid, partrelid, partattrs::int2[], partclass::oid[], partexprs IS NOT NULL
  FROM pg_partitioned_table, pg_partition_tree(partrelid)
)
SELECT DISTINCT relation::regclass, CASE
    WHEN relkind = 'r' THEN 'bounds'
    -- The check for missing rows may overlook a few, so only the order of plain columns can be proven.
    WHEN relam = (SELECT oid FROM pg_am WHERE amname = 'btree') AND NOT has_expression THEN 'amcheck'
  END AS proof
FROM keys JOIN pg_class ON pg_class.oid = relation
WHERE relation >= 16384 AND relkind IN ('i', 'r') AND relpersistence <> 't' AND (has_expression OR 16384 <= ANY (classes) OR EXISTS (
  SELECT FROM pg_attribute WHERE attrelid = owner AND attnum = ANY (columns)
    AND atttypid NOT IN (SELECT oid FROM scalars UNION SELECT typarray FROM scalars)
))
