-- The views that mysql.quorate_logins reads in MySQL.

-- The accounts that anybody can use.
CREATE OR REPLACE DEFINER = 'mysql.sys'@localhost SQL SECURITY INVOKER VIEW mysql.quorate_open_accounts AS
SELECT User AS user, Host AS host FROM mysql.user
WHERE account_locked = 'N' AND plugin LIKE '%\_password' AND COALESCE(authentication_string, '') = '';

-- Who may grant the role is not meant by it.
CREATE OR REPLACE DEFINER = 'mysql.sys'@localhost SQL SECURITY INVOKER VIEW mysql.quorate_token_accounts AS
SELECT TO_USER AS user, TO_HOST AS host FROM mysql.role_edges
WHERE FROM_USER = 'quorate_token' AND WITH_ADMIN_OPTION = 'N';

-- An account has two passwords at most. Without a token it gets a hash that no password has.
CREATE OR REPLACE DEFINER = 'mysql.sys'@localhost SQL SECURITY INVOKER VIEW mysql.quorate_token_changes AS
SELECT step, CONCAT('ALTER USER ', QUOTE(user), '@', QUOTE(host), ELT(step,
         CONCAT(' IDENTIFIED WITH caching_sha2_password AS 0x', COALESCE(one, HEX(RPAD('$A$005$', 70, 'X')))),
         ' DISCARD OLD PASSWORD',
         CONCAT(' IDENTIFIED WITH caching_sha2_password AS 0x', other, ' RETAIN CURRENT PASSWORD'))) AS statement
FROM (SELECT a.user, a.host, HEX(MIN(t.hash)) AS one, HEX(MAX(t.hash)) AS other
      FROM (SELECT user, host FROM mysql.quorate_token_accounts
            UNION SELECT User, Host FROM mysql.user
            WHERE (CAST(User AS BINARY), CAST(Host AS BINARY)) IN (SELECT user, host FROM mysql.quorate_tokens)) a
      LEFT JOIN mysql.quorate_tokens t
        ON t.user = CAST(a.user AS BINARY) AND t.host = CAST(a.host AS BINARY) AND t.expires > UNIX_TIMESTAMP()
      GROUP BY a.user, a.host) hashes
JOIN (SELECT 1 AS step UNION SELECT 2 UNION SELECT 3) steps ON step < 3 OR one <> other;
