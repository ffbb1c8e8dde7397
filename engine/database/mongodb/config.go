package mongodb

import (
	"cmp"
	"crypto/tls"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const seedList, x509Login = "mongodb+srv", "MONGODB-X509"

// config is a parsed connection. The library never gets the URL: its parser reads local files, and
// enables logins with the node's cloud credentials.
type config struct {
	*driver.Settings
	scheme, database string
	hosts            []string
	// options has lowercase keys.
	options map[string]string
	tls     *tls.Config
	concern struct {
		W, WTimeout int
		WMode       string
		J, FSync    bool
	}
}

// allowed lists the values of each option of a URL. Nil allows any value.
var allowed = map[string][]string{
	"authsource": nil, "replicaset": nil, "authmechanism": {"SCRAM-SHA-256", "SCRAM-SHA-1", x509Login},
	"tls": booleans, "ssl": booleans, "tlsinsecure": booleans, "directconnection": booleans,
	// These tune applications, and have no effect here.
	"appname": nil, "compressors": nil, "connecttimeoutms": nil, "journal": nil, "maxidletimems": nil, "maxpoolsize": nil, "minpoolsize": nil,
	"readpreference": nil, "retryreads": nil, "retrywrites": nil, "serverselectiontimeoutms": nil, "sockettimeoutms": nil, "w": nil, "wtimeoutms": nil,
}

var (
	booleans = []string{"true", "false"}
	errURL   = fault.New(fault.Invalid, "connection_url must have the form mongodb://{{username}}:{{password}}@HOST:PORT,HOST:PORT/DATABASE?OPTIONS, "+
		"or mongodb+srv:// with one host and no port")
)

func parse(s *driver.Settings) (*config, error) {
	c := &config{Settings: s, options: map[string]string{}, tls: s.TLS}
	scheme, rest, _ := strings.Cut(s.URL, "://")
	rest, query, _ := strings.Cut(rest, "?")
	hosts, path, _ := strings.Cut(rest, "/")
	if login, after, ok := strings.Cut(hosts, "@"); ok {
		user, _, _ := strings.Cut(login, ":")
		if user, _ = url.PathUnescape(user); user != "{{username}}" && user != s.Username {
			return nil, fault.New(fault.Invalid, "use {{username}} in connection_url, and set the field username")
		}
		hosts = after
	}
	database, err := url.PathUnescape(path)
	if err != nil || scheme != "mongodb" && (scheme != seedList || strings.ContainsAny(hosts, ",:")) || strings.ContainsAny(database, `/\. "{`) {
		return nil, errURL
	}
	c.scheme, c.database = scheme, cmp.Or(database, admin)
	for host := range strings.SplitSeq(strings.ToLower(hosts), ",") {
		u, err := url.Parse("//" + host)
		if err != nil || u.Host != host || u.Hostname() == "" {
			return nil, errURL
		}
		port := cmp.Or(u.Port(), "27017")
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return nil, errURL
		}
		c.hosts = append(c.hosts, net.JoinHostPort(u.Hostname(), port))
	}
	if text := s.Fields["write_concern"]; text != "" && (!decode([]string{text}, &c.concern) || c.concern.W < 0 || c.concern.WTimeout < 0) {
		return nil, fault.New(fault.Invalid, `write_concern must be a JSON object with w, wmode, wtimeout, j or fsync, such as {"wmode": "majority", "wtimeout": 5000}`)
	}
	if err := c.addOptions(strings.FieldsFunc(query, func(r rune) bool { return r == '&' || r == ';' })); err != nil {
		return nil, err
	}
	if c.direct() && (len(c.hosts) > 1 || scheme == seedList) {
		return nil, fault.New(fault.Invalid, "directConnection=true requires mongodb:// with one host")
	}
	return c, c.setTLS()
}

// addOptions adds KEY=VALUE pairs. Options of an earlier call take precedence.
func (c *config) addOptions(pairs []string) error {
	for _, pair := range slices.Backward(pairs) {
		key, value, _ := strings.Cut(pair, "=")
		value, err := url.QueryUnescape(value)
		values, known := allowed[strings.ToLower(key)]
		switch {
		case err != nil || value == "":
			return errURL
		case !known:
			return fault.New(fault.Invalid, "connection_url does not support the option %.40q; for certificates, set the fields tls_ca and tls_certificate_key", key)
		case values != nil && !slices.Contains(values, value):
			return fault.New(fault.Invalid, "%s in connection_url must be %s", key, strings.Join(values, " or "))
		}
		key = strings.ToLower(key)
		c.options[key] = cmp.Or(c.options[key], value)
	}
	return nil
}

func (c *config) setTLS() error {
	is := func(value string) bool { return c.options["tls"] == value || c.options["ssl"] == value }
	insecure := c.options["tlsinsecure"] == "true"
	if is("true") || insecure || c.scheme == seedList && !is("false") {
		c.tls = cmp.Or(c.tls.Clone(), &tls.Config{MinVersion: tls.VersionTLS12})
		c.tls.InsecureSkipVerify = c.tls.InsecureSkipVerify || insecure
	}
	if c.tls != nil && is("false") {
		return fault.New(fault.Invalid, "connection_url disables TLS, but another setting enables it; remove one of them, or set tls=false")
	}
	return nil
}

func (c *config) direct() bool { return c.options["directconnection"] == "true" }

// byCertificate reports whether the connection logs in with its client certificate.
func (c *config) byCertificate() bool {
	mechanism := c.options["authmechanism"]
	return mechanism == x509Login || mechanism == "" && c.Password == "" && c.tls != nil && len(c.tls.Certificates) > 0
}

// databaseOf returns the database that stores the user of the connection or of a static role.
func (c *config) databaseOf(name string) string {
	switch {
	case name != c.Username:
		return c.database
	case c.byCertificate():
		return "$external"
	}
	return cmp.Or(c.options["authsource"], c.database)
}

func recipients(s *driver.Settings) (driver.Recipients, error) {
	c, err := parse(s)
	if err != nil {
		return nil, err
	}
	to := driver.Recipients{}
	for _, host := range c.hosts {
		if c.scheme == seedList { // its records can name other servers than the host itself
			host = "_mongodb._tcp." + host
		}
		to[host] = c.tls
	}
	return to, nil
}

func omitsTLS(s *driver.Settings) bool {
	c, err := parse(s)
	return err == nil && c.tls == nil && c.options["tls"]+c.options["ssl"] == ""
}

func details(s *driver.Settings) (*driver.Details, error) {
	c, err := parse(s)
	if err != nil {
		return nil, err
	}
	d := driver.NewDetails(c.scheme, c.hosts[0], c.database)
	if d.URL.Host = strings.Join(c.hosts, ","); c.scheme == seedList {
		d.URL.Host = d.Host
	}
	query := url.Values{"tls": {strconv.FormatBool(c.tls != nil)}}
	for _, key := range []string{"replicaSet", "directConnection"} {
		if value := c.options[strings.ToLower(key)]; value != "" {
			query.Set(key, value)
		}
	}
	if role, err := creationOf(s.Creation); err == nil {
		query.Set("authSource", role.DB)
	}
	d.URL.RawQuery = query.Encode()
	return d, nil
}
