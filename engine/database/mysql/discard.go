package mysql

import (
	"database/sql"
	"database/sql/driver"
)

// discard keeps a connection from being used again.
func discard(c *sql.Conn) { _ = c.Raw(func(any) error { return driver.ErrBadConn }) }
