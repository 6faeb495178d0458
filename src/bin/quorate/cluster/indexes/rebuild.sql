-- Proves or rebuilds the indexes of one database. The versions of its collations are refreshed last, so a failure or a kill is
-- not forgotten.
\set VERBOSITY terse
-- No event trigger fires, and a prepared transaction, which no client can end now, does not block the start.
SET session_replication_role = replica;
SET lock_timeout = '5s';
DO $$
DECLARE
  item record;
  statement text;
  misplaced bigint;
  failures text;
  -- The functions of an index run as its owner, and may count on the database's search path.
  path text = coalesce((
    SELECT substr(setting, length('search_path=') + 1) FROM pg_db_role_setting, unnest(setconfig) AS setting
    WHERE setrole = 0 AND setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())
      AND setting LIKE 'search_path=%'
  ), 'public');
BEGIN
  BEGIN
    CREATE FUNCTION pg_temp.amcheck(regclass, boolean) RETURNS void AS 'amcheck', 'bt_index_check' LANGUAGE C STRICT;
  EXCEPTION WHEN undefined_file THEN
    -- Without that library each check fails, so each index is rebuilt.
  END;
  FOR item IN UNPROVEN LOOP
    COMMIT;
    IF item.proof = 'amcheck' THEN
      BEGIN
        PERFORM pg_temp.amcheck(item.relation, true);
        CONTINUE;
      EXCEPTION WHEN OTHERS THEN
        -- It is rebuilt below.
      END;
    END IF;
    BEGIN
      IF item.proof = 'bounds' THEN
        -- The planner would take a condition in WHERE for impossible. Moving the rows would fire triggers, so that is left to the user.
        EXECUTE format('SELECT count(*) FILTER (WHERE NOT (%s)) FROM ONLY %s',
          coalesce(pg_get_partition_constraintdef(item.relation), 'true'), item.relation) INTO misplaced;
        IF misplaced > 0 THEN
          RAISE '% of its rows belong to another partition in the new sort order, so take them out, and insert them again afterward',
            misplaced;
        END IF;
      ELSE
        statement = 'REINDEX INDEX ' || item.relation;
        PERFORM set_config('search_path', path, true);
        EXECUTE statement;
      END IF;
    EXCEPTION WHEN OTHERS THEN
      failures = concat_ws('; ', failures, item.relation || ': ' || SQLERRM);
      -- The planner leaves an invalid index alone.
      UPDATE pg_index SET indisvalid = false WHERE indexrelid = item.relation;
    END;
  END LOOP;
  COMMIT;
  IF failures IS NOT NULL THEN
    RAISE '%', left(failures, 2000);
  END IF;
  FOR statement IN REFRESHES LOOP
    EXECUTE statement;
  END LOOP;
END $$
