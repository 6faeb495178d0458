-- quorate's own objects in MariaDB and in MySQL. The views that the procedure reads differ between them.
CREATE TABLE IF NOT EXISTS mysql.quorate_tokens (
  user VARBINARY(384), host VARBINARY(255), hash VARBINARY(128), expires BIGINT NOT NULL, PRIMARY KEY (user, host, hash)
) ENGINE = InnoDB;

-- Locks the accounts without a password, and makes the passwords of token accounts those of their unexpired tokens.
-- It runs before the server takes connections, for each new token, and as an event when a token expires.
-- Without the event scheduler no token would expire, so all end at once. After an error at the start it stops the
-- server, which would otherwise go on with those logins open.
DELIMITER //
CREATE DEFINER = SYSTEM_ACCOUNT PROCEDURE IF NOT EXISTS mysql.quorate_logins(is_start BOOLEAN) SQL SECURITY INVOKER
BEGIN
  DECLARE began BIGINT DEFAULT UNIX_TIMESTAMP();
  DECLARE is_done BOOLEAN DEFAULT FALSE;
  DECLARE next_statement TEXT CHARACTER SET utf8mb4;
  DECLARE statements CURSOR FOR
    SELECT statement FROM (
      SELECT 0 AS step, CONCAT('ALTER USER ', QUOTE(user), '@', QUOTE(host), ' ACCOUNT LOCK') AS statement
      FROM mysql.quorate_open_accounts
      WHERE is_start AND (user, host) NOT IN (SELECT user, host FROM mysql.quorate_token_accounts)
      UNION ALL SELECT step, statement FROM mysql.quorate_token_changes) AS changes
    ORDER BY step;
  DECLARE CONTINUE HANDLER FOR NOT FOUND SET is_done = TRUE;
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN
    IF is_start THEN SHUTDOWN; END IF;
    RESIGNAL;
  END;
  DO GET_LOCK('quorate_logins', 20);
  IF @@event_scheduler <> 'ON' AND EXISTS (SELECT 1 FROM mysql.quorate_tokens) THEN
    UPDATE mysql.quorate_tokens SET expires = 0;
  END IF;
  OPEN statements;
  FETCH statements INTO next_statement;
  WHILE NOT is_done DO
    SET @statement = next_statement;
    PREPARE prepared FROM @statement;
    EXECUTE prepared;
    FETCH statements INTO next_statement;
  END WHILE;
  CLOSE statements;
  IF EXISTS (SELECT 1 FROM mysql.quorate_tokens WHERE expires <= began) THEN
    DELETE FROM mysql.quorate_tokens WHERE expires <= began;
    COMMIT;
  END IF;
  DO RELEASE_LOCK('quorate_logins');
END//
DELIMITER ;
