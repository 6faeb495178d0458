-- The tokens that each account keeps. One that is not among its passwords never comes back, so a new account of the same name
-- does not get it. Only the session that makes a token has @new_hash.
live AS (
  SELECT DISTINCT a.account, a.user, t.hash, t.expires
  FROM accounts a JOIN mysql.quorate_tokens t
    ON LOCATE(t.hash, a.hashes) > 0 OR t.hash = @new_hash AND t.user = CAST(a.user AS BINARY)
  WHERE a.is_member AND t.expires > UNIX_TIMESTAMP()),

-- The accounts whose passwords are not exactly these tokens. One that has left the role is found by the hash.
wrong AS (
  SELECT a.account FROM accounts a LEFT JOIN live l ON l.account = a.account
  WHERE a.is_member OR EXISTS (SELECT 1 FROM mysql.quorate_tokens t WHERE LOCATE(t.hash, a.hashes) > 0)
  GROUP BY a.account
  HAVING IF(COUNT(l.hash) = 0, NOT MAX(a.is_closed), COUNT(l.hash) <> MAX(a.methods) OR MAX(l.hash <=> @new_hash))),
