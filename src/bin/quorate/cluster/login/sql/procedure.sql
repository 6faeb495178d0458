-- The hashes of the tokens. A token is good only while its hash is also a password of an account.
CREATE TABLE IF NOT EXISTS mysql.quorate_tokens (
  user VARBINARY(384), host VARBINARY(255), hash VARBINARY(128), expires BIGINT NOT NULL, PRIMARY KEY (user, host, hash)
) ENGINE = InnoDB;

DROP PROCEDURE IF EXISTS mysql.quorate_logins;

-- Makes the changes that the accounts need. It runs before the server takes connections. After an error at the start it stops
-- the server, which would otherwise go on with those logins open.
DELIMITER $$
CREATE DEFINER = SYSTEM_ACCOUNT PROCEDURE mysql.quorate_logins(is_start BOOLEAN) SQL SECURITY INVOKER
BEGIN
  DECLARE is_done BOOLEAN DEFAULT FALSE;
  DECLARE next_statement TEXT CHARACTER SET utf8mb4;
  DECLARE statements CURSOR FOR
    WITH_CHANGES
    SELECT statement FROM changes ORDER BY step;
  DECLARE CONTINUE HANDLER FOR NOT FOUND SET is_done = TRUE;
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN
    IF is_start THEN SHUTDOWN; END IF;
    RESIGNAL;
  END;
  OPEN statements;
  FETCH statements INTO next_statement;
  WHILE NOT is_done DO
    SET @statement = next_statement;
    PREPARE prepared FROM @statement;
    EXECUTE prepared;
    FETCH statements INTO next_statement;
  END WHILE;
  CLOSE statements;
END$$
DELIMITER ;
