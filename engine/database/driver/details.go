package driver

import (
	"net"
	"net/url"
	"strconv"
)

// Details tell an application where a database is. They contain nothing of the account of the
// connection.
type Details struct {
	Host     string
	Port     uint16
	Database string
	// URL has no user.
	URL url.URL
}

// NewDetails returns the details of a database at host:port.
func NewDetails(scheme, address, database string) *Details {
	host, port, _ := net.SplitHostPort(address)
	number, _ := strconv.ParseUint(port, 10, 16)
	u := url.URL{Scheme: scheme, Host: address, Path: "/" + database, RawPath: "/" + url.PathEscape(database)}
	return &Details{Host: host, Port: uint16(number), Database: database, URL: u}
}

// URLFor returns the URL with which an account logs in.
func (d *Details) URLFor(a *Account) string {
	u := d.URL
	if u.User = url.User(a.Name); a.Password != "" {
		u.User = url.UserPassword(a.Name, a.Password)
	}
	return u.String()
}
