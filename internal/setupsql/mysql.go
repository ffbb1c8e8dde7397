package setupsql

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// Procedure returns the name of the procedure that changes the passwords of an account.
//
// On MariaDB, its arguments are an action and two mysql_native_password hashes:
//
//	list    changes nothing
//	add     each host that has the first hash gets both
//	remove  each host that has both keeps only the first
//
// It returns each host, whether that has the first and the second hash, and its other plugins.
// Hosts with other plugins are never changed.
//
// MySQL salts its hashes, so its arguments are an action, one host, and two hashes in hexadecimal.
// It returns whether that host has each hash. The action "salts" returns each host, its plugin, and
// in hexadecimal the beginning of its two hashes, up to the end of the salt.
func Procedure(user string) string { return procedureName("passwords", user) }

// Inspection returns the name of the procedure that inspects an account. It returns each host, a
// list of its unsupported properties, and whether it has a second password.
func Inspection(user string) string { return procedureName("inspect", user) }

func procedureName(purpose, user string) string {
	return fmt.Sprintf("conclave_rotation.%s_%.8x", purpose, sha256.Sum256([]byte(user)))
}

// MySQL returns a script for MariaDB and MySQL. Each skips the executable comments of the other.
// The script lists unsupported properties first. If it is strict, it then fails without a change.
func MySQL(user string, isStrict bool) string {
	literal := "'" + user + "'"
	if !plainName.MatchString(user) {
		literal = fmt.Sprintf("CONVERT(X'%X' USING utf8mb4)", user)
	}
	return strings.NewReplacer(
		"{user}", literal, "{procedure}", Procedure(user), "{inspection}", Inspection(user), "{backtick}", "CHAR(96 USING utf8mb4)", "{strict}", fmt.Sprint(isStrict),
	).Replace(mySQLScript)
}

// Names are quoted with backticks, whose rules no SQL mode changes. A client that continues after
// an error grants nothing to a rejected account.
const mySQLScript = `-- Run this with mariadb or mysql on the primary, as an administrator.
-- It lets an account keep two passwords. You can run it again.
SET SESSION sql_mode = 'STRICT_ALL_TABLES', group_concat_max_len = 65536;
SELECT COUNT(*), GROUP_CONCAT(CONCAT({backtick}, REPLACE(User, {backtick}, REPEAT({backtick}, 2)), {backtick}, '@',
                                     {backtick}, REPLACE(Host, {backtick}, REPEAT({backtick}, 2)), {backtick}))
INTO @hosts, @accounts FROM mysql.user WHERE CAST(User AS BINARY) = CAST({user} AS BINARY);
SET @unsupported = 'a server before MariaDB 10.4 or MySQL 8.0.17', @has_procedures = FALSE;
DELIMITER //
/*!80017 ` + mySQLOtherColumns + ` */ //
/*!80017 PREPARE setup FROM @conclave_columns */ //
/*!80017 EXECUTE setup */ //
/*!80017 SET @has_procedures = TRUE, @unsupported = (` + listUnsupported + mySQLInspection + `) AS hosts WHERE properties <> '') */ //
/*M!100400 SET @has_procedures = TRUE, @unsupported = (` + listUnsupported + mariaDBInspection + `) AS hosts WHERE properties <> '') */ //
DELIMITER ;
SELECT CONCAT('Overlap does not support ', @unsupported) AS warning FROM DUAL WHERE @unsupported IS NOT NULL;
SET @stop = CASE WHEN @hosts = 0 THEN 'SELECT this_server_has_no_such_account'
  WHEN {strict} AND @unsupported IS NOT NULL THEN 'SELECT overlap_does_not_support_this_account' END;
SET @command = COALESCE(@stop, 'DO 0');
PREPARE setup FROM @command;
DELIMITER //
/*!80017 CREATE DATABASE IF NOT EXISTS conclave_rotation CHARACTER SET utf8mb4 */ //
/*M!100400 CREATE DATABASE IF NOT EXISTS conclave_rotation CHARACTER SET utf8mb4 */ //
` + mariaDBProcedures + mySQLProcedures + `DELIMITER ;
SET @command = COALESCE(@stop, IF(@has_procedures, CONCAT('GRANT EXECUTE ON PROCEDURE {procedure} TO ', @accounts), 'DO 0'));
PREPARE setup FROM @command;
EXECUTE setup;
SET @command = COALESCE(@stop, IF(@has_procedures, CONCAT('GRANT EXECUTE ON PROCEDURE {inspection} TO ', @accounts), 'DO 0'));
PREPARE setup FROM @command;
EXECUTE setup;
`

const listUnsupported = `SELECT GROUP_CONCAT(CONCAT(CONVERT({user} USING utf8mb4), '@', CONVERT(Host USING utf8mb4), ', which has ', CONVERT(properties USING utf8mb4)) SEPARATOR '; ') FROM (
`

const mariaDBProcedures = `/*M!100400 CREATE OR REPLACE PROCEDURE {procedure}(action VARCHAR(16), first_hash VARCHAR(64), second_hash VARCHAR(64))
SQL SECURITY DEFINER
BEGIN
  DECLARE tick CHAR(1) DEFAULT {backtick};
  DECLARE command TEXT;
  IF NOT COALESCE(CAST(CONCAT(first_hash, ' ', second_hash) AS BINARY) REGEXP '^[*][0-9A-F]{40} [*][0-9A-F]{40}$'
      AND LENGTH(first_hash) + LENGTH(second_hash) = 82, FALSE) THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'both arguments must be mysql_native_password hashes';
  END IF;
  FOR account IN (
    SELECT User, Host FROM mysql.global_priv
    WHERE CAST(User AS BINARY) = CAST({user} AS BINARY) AND LOCATE(CAST(first_hash AS BINARY), Priv) > 0
      AND (action = 'add' OR action = 'remove' AND LOCATE(CAST(second_hash AS BINARY), Priv) > 0)
      AND REGEXP_REPLACE(JSON_EXTRACT(Priv, '$.plugin', '$.auth_or[*].plugin'), 'mysql_native_password|[^a-z0-9_]', '') = ''
  ) DO
    SET command = CONCAT('ALTER USER ', tick, REPLACE(account.User, tick, REPEAT(tick, 2)), tick, '@',
      tick, REPLACE(account.Host, tick, REPEAT(tick, 2)), tick, ' IDENTIFIED VIA mysql_native_password USING ', QUOTE(first_hash),
      IF(action = 'add', CONCAT(' OR mysql_native_password USING ', QUOTE(second_hash)), ''));
    EXECUTE IMMEDIATE command;
  END FOR;
  SELECT Host, LOCATE(CAST(first_hash AS BINARY), Priv) > 0, LOCATE(CAST(second_hash AS BINARY), Priv) > 0,
    TRIM(REGEXP_REPLACE(COALESCE(JSON_EXTRACT(Priv, '$.plugin', '$.auth_or[*].plugin'), ''), '(mysql_native_password|[^a-z0-9_])+', ' '))
  FROM mysql.global_priv WHERE CAST(User AS BINARY) = CAST({user} AS BINARY) ORDER BY Host;
END */ //
/*M!100400 CREATE OR REPLACE PROCEDURE {inspection}() READS SQL DATA SQL SECURITY DEFINER
` + mariaDBInspection + ` */ //
`

// MySQL can only discard the second password, so both actions first make the first hash the primary
// one. Password rules do not apply to hashes.
const mySQLProcedures = `/*!80017 DROP PROCEDURE IF EXISTS {procedure} */ //
/*!80017 CREATE PROCEDURE {procedure}(action VARCHAR(16), target VARCHAR(255), first_hex VARCHAR(255), second_hex VARCHAR(255))
SQL SECURITY DEFINER
body: BEGIN
  DECLARE tick CHAR(1) DEFAULT {backtick};
  DECLARE command, method, shape TEXT;
  DECLARE primary_hex, other_hex VARBINARY(255);
  IF action = 'salts' THEN
    SELECT Host, plugin, HEX(IF(LEFT(one, 3) = '$A$', LEFT(one, 27), '')), HEX(IF(LEFT(two, 3) = '$A$', LEFT(two, 27), '')) FROM (
      SELECT Host, plugin, CAST(authentication_string AS BINARY) AS one, CAST(User_attributes->>'$.additional_password' AS BINARY) AS two
      FROM mysql.user WHERE CAST(User AS BINARY) = CAST({user} AS BINARY)) AS hosts ORDER BY Host;
    LEAVE body;
  END IF;
  SELECT CONCAT('ALTER USER ', tick, REPLACE(User, tick, REPEAT(tick, 2)), tick, '@', tick, REPLACE(Host, tick, REPEAT(tick, 2)), tick),
    plugin, HEX(authentication_string), COALESCE(HEX(User_attributes->>'$.additional_password'), '')
  INTO command, method, primary_hex, other_hex
  FROM mysql.user WHERE CAST(User AS BINARY) = CAST({user} AS BINARY) AND CAST(Host AS BINARY) = CAST(target AS BINARY);
  SET shape = CASE method WHEN 'mysql_native_password' THEN '2A(3[0-9]|4[1-6]){40}' WHEN 'caching_sha2_password' THEN '244124(3[0-9]|4[1-6]){3}24([0-7][0-9A-F]){63}' END;
  IF NOT COALESCE(REGEXP_REPLACE(CONCAT(first_hex, ' ', second_hex), CONCAT('^', shape, ' ', shape), 'valid', 1, 1, 'c') = 'valid', FALSE) THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'the arguments must be a host of the account, and two hashes for its plugin';
  END IF;
  IF first_hex IN (primary_hex, other_hex) AND (action = 'add' OR action = 'remove' AND second_hex IN (primary_hex, other_hex)) THEN
    IF first_hex <> primary_hex THEN
      SET @conclave_command = CONCAT(command, ' IDENTIFIED WITH ', method, ' AS 0x', first_hex);
      PREPARE conclave_step FROM @conclave_command;
      EXECUTE conclave_step;
    END IF;
    SET @conclave_command = CONCAT(command, IF(action = 'add', CONCAT(' IDENTIFIED WITH ', method, ' AS 0x', second_hex, ' RETAIN CURRENT PASSWORD'), ' DISCARD OLD PASSWORD'));
    PREPARE conclave_step FROM @conclave_command;
    EXECUTE conclave_step;
    DEALLOCATE PREPARE conclave_step;
  END IF;
  SELECT CAST(first_hex AS BINARY) IN (one, two), CAST(second_hex AS BINARY) IN (one, two) FROM (
    SELECT HEX(authentication_string) AS one, COALESCE(HEX(User_attributes->>'$.additional_password'), '') AS two
    FROM mysql.user WHERE CAST(User AS BINARY) = CAST({user} AS BINARY) AND CAST(Host AS BINARY) = CAST(target AS BINARY)) AS host;
END */ //
/*!80017 DROP PROCEDURE IF EXISTS {inspection} */ //
/*!80017 CREATE PROCEDURE {inspection}() READS SQL DATA SQL SECURITY DEFINER
BEGIN
  ` + mySQLOtherColumns + `;
  PREPARE conclave_step FROM @conclave_columns;
  EXECUTE conclave_step;
  DEALLOCATE PREPARE conclave_step;
  ` + mySQLInspection + `;
END */ //
`
