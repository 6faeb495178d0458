-- The accounts of MariaDB, and the changes that they need. Their names and all statements are binary strings.

-- A member without a token gets the method unix_socket, for which its sessions cannot set a password. That is safe while only
-- the server's own account reaches the socket.
WITH closed AS (
  SELECT LOCATE(@@datadir, @@socket) = 1 AND EXISTS (
    SELECT 1 FROM information_schema.plugins WHERE plugin_name = 'unix_socket' AND plugin_status = 'ACTIVE') AS by_socket),

-- Who may grant the role is not a member. An account may have several methods, and one without a password opens it.
accounts AS (
  SELECT g.User AS user, g.Host AS host, CAST(CONCAT(QUOTE(g.User), '@', QUOTE(g.Host)) AS BINARY) AS account,
    CAST(Priv AS BINARY) AS hashes, COALESCE(JSON_LENGTH(Priv, '$.auth_or'), 1) AS methods,
    EXISTS (SELECT 1 FROM mysql.roles_mapping r
            WHERE r.User = g.User AND r.Host = g.Host AND Role = 'quorate_token' AND Admin_option = 'N') AS is_member,
    COALESCE(JSON_LENGTH(Priv, '$.auth_or'), 1) = 1 AND IF(by_socket, JSON_VALUE(Priv, '$.plugin') <=> 'unix_socket',
      JSON_VALUE(Priv, '$.authentication_string') <=> 'invalid') AS is_closed,
    COALESCE(JSON_EXTRACT(Priv, '$.account_locked'), '') <> 'true'
      AND (COALESCE(JSON_VALUE(Priv, '$.plugin'), '') IN ('', 'mysql_native_password', 'mysql_old_password')
           AND COALESCE(JSON_VALUE(Priv, '$.authentication_string'), '') = ''
           OR JSON_COMPACT(JSON_EXTRACT(Priv, '$.auth_or')) REGEXP '_password"(,"authentication_string":"")?[}]') AS is_open
  FROM mysql.global_priv g, closed
  WHERE COALESCE(JSON_EXTRACT(Priv, '$.is_role'), '') <> 'true' AND IS_LOADED),

TOKENS

-- The newest token comes first, because some drivers try only the first methods.
changes AS (
  SELECT 0 AS step, account, CONCAT('ALTER USER IF EXISTS ', account, ' ACCOUNT LOCK') AS statement
  FROM accounts WHERE is_open AND NOT is_member
  UNION ALL
  SELECT 1, w.account, CONCAT('ALTER USER IF EXISTS ', w.account, ' IDENTIFIED VIA ', COALESCE(
    GROUP_CONCAT(CONCAT('mysql_native_password USING ''', l.hash, '''') ORDER BY l.expires DESC SEPARATOR ' OR '),
    (SELECT IF(by_socket, 'unix_socket', 'mysql_native_password USING ''invalid''') FROM closed)))
  FROM wrong w LEFT JOIN live l ON l.account = w.account GROUP BY w.account)
