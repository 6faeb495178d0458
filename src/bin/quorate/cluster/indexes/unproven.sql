-- The user's indexes, partitions and stored generated columns that are not provably free of text. An index may be fit for `amcheck`.
-- A table has the condition for a wrong row, and what to say about those. Objects from the number 16384 on are the user's.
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
-- The check for missing rows may overlook a few, so only the order of plain columns can be proven.
SELECT DISTINCT relation::regclass, relam = (SELECT oid FROM pg_am WHERE amname = 'btree') AND NOT has_expression AS fits_amcheck,
  CASE relkind WHEN 'r' THEN format('NOT (%s)', coalesce(pg_get_partition_constraintdef(relation), 'true')) END AS wrong,
  'belong to another partition in the new sort order, so take them out, and insert them again afterward' AS advice
FROM keys JOIN pg_class ON pg_class.oid = relation
WHERE relation >= 16384 AND relkind IN ('i', 'r') AND relpersistence <> 't' AND (has_expression OR 16384 <= ANY (classes) OR EXISTS (
  SELECT FROM pg_attribute WHERE attrelid = owner AND attnum = ANY (columns)
    AND atttypid NOT IN (SELECT oid FROM scalars UNION SELECT typarray FROM scalars)
))
UNION ALL SELECT attrelid::regclass, false,
  format('%I::text COLLATE "C" IS DISTINCT FROM (%s)::%s::text COLLATE "C"',
    attname, pg_get_expr(adbin, adrelid), format_type(atttypid, atttypmod)),
  format('have an outdated value in the generated column %I, so UPDATE one of its source columns to itself afterward', attname)
FROM pg_attribute JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
  JOIN pg_class ON pg_class.oid = attrelid JOIN pg_type ON pg_type.oid = atttypid
WHERE attgenerated = 's' AND relkind = 'r' AND relpersistence <> 't' AND (typcategory = 'S' OR typname = 'tsvector')
