-- The accounts of MySQL, and the changes that they need. Their names and all statements are binary strings.

-- Who may grant the role is not a member. No password has a hash of all X or all Y.
WITH accounts AS (
  SELECT g.User AS user, g.Host AS host, CAST(CONCAT(QUOTE(g.User), '@', QUOTE(g.Host)) AS BINARY) AS account,
    CAST(CONCAT_WS('', authentication_string, User_attributes ->> '$.additional_password') AS BINARY) AS hashes,
    1 + (User_attributes ->> '$.additional_password' IS NOT NULL) AS methods,
    EXISTS (SELECT 1 FROM mysql.role_edges
            WHERE TO_USER = g.User AND TO_HOST = g.Host AND FROM_USER = 'quorate_token' AND WITH_ADMIN_OPTION = 'N') AS is_member,
    authentication_string <=> RPAD('$A$005$', 70, 'X') AND User_attributes ->> '$.additional_password' IS NULL AS is_closed,
    account_locked = 'N' AND plugin LIKE '%\_password' AND COALESCE(authentication_string, '') = '' AS is_open
  FROM mysql.user g WHERE IS_LOADED),

TOKENS

-- The server sees all remote clients at 127.64.0.1, so an account for the loopback range would take them. A locked account for
-- exactly that address is matched first.
on_loopback AS (
  SELECT DISTINCT user FROM (SELECT user, host, SUBSTRING_INDEX(host, '/', -1) AS mask FROM accounts) hosts
  WHERE host LIKE '127%' AND host NOT LIKE '127.64.%' AND IF(mask = host, '127.64.0.1' LIKE host,
    IF(mask LIKE '%.%', BIT_COUNT(INET_ATON(mask)), mask + 0) <= 9)),

-- An account has two passwords at most. Its sessions need the current one to set another, so they cannot after a token's end.
changes AS (
  SELECT 0 AS step, account, CONCAT('ALTER USER IF EXISTS ', account, ' ACCOUNT LOCK') AS statement
  FROM accounts WHERE is_open AND NOT is_member
  UNION ALL
  SELECT step, account, CONCAT('ALTER USER IF EXISTS ', account, ELT(step,
    CONCAT(' IDENTIFIED WITH caching_sha2_password AS 0x', COALESCE(one, HEX(RPAD('$A$005$', 70, 'X'))), ' PASSWORD REQUIRE CURRENT'),
    ' DISCARD OLD PASSWORD',
    CONCAT(' IDENTIFIED WITH caching_sha2_password AS 0x', other, ' RETAIN CURRENT PASSWORD')))
  FROM (SELECT w.account, HEX(MIN(l.hash)) AS one, HEX(MAX(l.hash)) AS other
        FROM wrong w LEFT JOIN live l ON l.account = w.account GROUP BY w.account) pairs
  JOIN (SELECT 1 AS step UNION SELECT 2 UNION SELECT 3) steps ON step < 3 OR one <> other
  UNION ALL
  SELECT 4, CAST(QUOTE(user) AS BINARY), CONCAT('CREATE USER IF NOT EXISTS ', CAST(QUOTE(user) AS BINARY),
    '@''127.64.0.1'' IDENTIFIED WITH caching_sha2_password AS 0x', HEX(RPAD('$A$005$', 70, 'Y')), ' ACCOUNT LOCK')
  FROM on_loopback WHERE user NOT IN (SELECT user FROM accounts WHERE host = '127.64.0.1')
  UNION ALL
  SELECT 5, account, CONCAT('DROP USER IF EXISTS ', account)
  FROM accounts WHERE hashes = RPAD('$A$005$', 70, 'Y') AND user NOT IN (SELECT user FROM on_loopback))
