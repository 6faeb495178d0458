-- The views that mysql.quorate_logins reads in MariaDB.

-- The accounts that anybody can use. An account may have several methods, and one without a password is enough.
CREATE DEFINER = 'mariadb.sys'@localhost SQL SECURITY INVOKER VIEW IF NOT EXISTS mysql.quorate_open_accounts AS
SELECT User AS user, Host AS host FROM mysql.global_priv
WHERE COALESCE(JSON_EXTRACT(Priv, '$.is_role'), '') <> 'true'
  AND COALESCE(JSON_EXTRACT(Priv, '$.account_locked'), '') <> 'true'
  AND (COALESCE(JSON_VALUE(Priv, '$.plugin'), '') IN ('', 'mysql_native_password', 'mysql_old_password')
       AND COALESCE(JSON_VALUE(Priv, '$.authentication_string'), '') = ''
       OR JSON_COMPACT(JSON_EXTRACT(Priv, '$.auth_or')) REGEXP '_password"(,"authentication_string":"")?[}]');

-- Who may grant the role is not meant by it.
CREATE DEFINER = 'mariadb.sys'@localhost SQL SECURITY INVOKER VIEW IF NOT EXISTS mysql.quorate_token_accounts AS
SELECT User AS user, Host AS host FROM mysql.roles_mapping
WHERE Role = 'quorate_token' AND Admin_option = 'N' AND Host <> '';

-- The newest token comes first, because some drivers try only the first methods.
CREATE DEFINER = 'mariadb.sys'@localhost SQL SECURITY INVOKER VIEW IF NOT EXISTS mysql.quorate_token_changes AS
SELECT 0 AS step, CONCAT('ALTER USER ', QUOTE(a.user), '@', QUOTE(a.host), ' IDENTIFIED VIA ',
         COALESCE(GROUP_CONCAT(CONCAT('mysql_native_password USING ''', CONVERT(t.hash USING ascii), '''')
                               ORDER BY t.expires DESC SEPARATOR ' OR '),
                  'mysql_native_password USING ''invalid''')) AS statement
FROM (SELECT user, host FROM mysql.quorate_token_accounts
      UNION SELECT User, Host FROM mysql.global_priv
      WHERE (BINARY User, BINARY Host) IN (SELECT user, host FROM mysql.quorate_tokens)) a
LEFT JOIN mysql.quorate_tokens t ON t.user = BINARY a.user AND t.host = BINARY a.host AND t.expires > UNIX_TIMESTAMP()
GROUP BY a.user, a.host;
