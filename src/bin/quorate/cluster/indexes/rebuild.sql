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
  wrong_rows bigint;
  target record;
  counter regclass;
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
    IF item.fits_amcheck THEN
      BEGIN
        PERFORM pg_temp.amcheck(item.relation, true);
        CONTINUE;
      EXCEPTION WHEN OTHERS THEN
        -- It is rebuilt below.
      END;
    END IF;
    BEGIN
      IF item.wrong IS NOT NULL THEN
        -- The user's functions must not run as the superuser, so a materialized view of the table's owner counts. The planner would
        -- take a condition in WHERE for impossible. Changing the rows would fire triggers, so that is left to the user.
        BEGIN
          SELECT relnamespace::regnamespace AS schema, relowner::regrole AS owner, relforcerowsecurity AS hides_rows
            INTO target FROM pg_class WHERE oid = item.relation;
          EXECUTE format('CREATE MATERIALIZED VIEW %s.quorate_wrong_rows AS SELECT count(*) FILTER (WHERE %s) FROM ONLY %s WITH NO DATA',
            target.schema, item.wrong, item.relation);
          counter = target.schema || '.quorate_wrong_rows';
          EXECUTE format('ALTER MATERIALIZED VIEW %s OWNER TO %s', counter, target.owner);
          IF target.hides_rows THEN
            EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', item.relation);
          END IF;
          statement = format('REFRESH MATERIALIZED VIEW %1$s; TABLE %1$s', counter);
          PERFORM set_config('search_path', path, true);
          EXECUTE statement INTO wrong_rows;
          RAISE SQLSTATE 'QUNDO';
        EXCEPTION WHEN SQLSTATE 'QUNDO' THEN
          -- That has undone all but the count.
        END;
        IF wrong_rows > 0 THEN
          RAISE '% of its rows %', wrong_rows, item.advice;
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
