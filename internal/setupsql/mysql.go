package setupsql

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// Procedure returns the name of the MariaDB procedure for an account. Its arguments are an action
// and two mysql_native_password hashes:
//
//	list    changes nothing
//	add     each host that has the first hash gets both
//	remove  each host that has both keeps only the first
//
// It returns each host, whether that has the first and the second hash, and its other plugins.
// Hosts with other plugins are never changed.
func Procedure(user string) string {
	return fmt.Sprintf("conclave_rotation.passwords_%.8x", sha256.Sum256([]byte(user)))
}

// MySQL returns a script for MariaDB and MySQL. Each skips the executable comments of the other.
func MySQL(user string) string {
	literal := "'" + user + "'"
	if !plainName.MatchString(user) {
		literal = fmt.Sprintf("CONVERT(X'%X' USING utf8mb4)", user)
	}
	return strings.NewReplacer("{user}", literal, "{procedure}", Procedure(user), "{backtick}", "CHAR(96 USING utf8mb4)").Replace(mySQLScript)
}

// Names are quoted with backticks, whose rules no SQL mode changes.
const mySQLScript = `-- Run this with mariadb or mysql on the primary, as an administrator.
-- It lets an account keep two passwords. You can run it again.
SET SESSION sql_mode = 'STRICT_ALL_TABLES', group_concat_max_len = 65536;
SET @accounts = (
  SELECT GROUP_CONCAT(CONCAT({backtick}, REPLACE(User, {backtick}, REPEAT({backtick}, 2)), {backtick}, '@',
                             {backtick}, REPLACE(Host, {backtick}, REPEAT({backtick}, 2)), {backtick}))
  FROM mysql.user WHERE CAST(User AS BINARY) = CAST({user} AS BINARY));
SET @grant = 'APPLICATION_PASSWORD_ADMIN ON *.*' /*M!100400 , @grant = 'EXECUTE ON PROCEDURE {procedure}' */;
DELIMITER //
/*M!100400 CREATE DATABASE IF NOT EXISTS conclave_rotation CHARACTER SET utf8mb4 */ //
/*M!100400 CREATE OR REPLACE PROCEDURE {procedure}(action VARCHAR(16), first_hash VARCHAR(64), second_hash VARCHAR(64))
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
DELIMITER ;
SET @grant = COALESCE(CONCAT('GRANT ', @grant, ' TO ', @accounts), 'SELECT this_server_has_no_such_account');
PREPARE setup FROM @grant;
EXECUTE setup;
`
