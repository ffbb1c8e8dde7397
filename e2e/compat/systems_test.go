//go:build accept && linux

package compat

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	goldap "github.com/go-ldap/ldap/v3"

	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/infisical/infisicaltest"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// initial is the first password, key or token of every service.
const initial = "initial"

// systems are the services that release 0.3.0 added.
type systems struct {
	directory *ldaptest.Directory
	iam       *iamtest.Server
	aws       *smtest.Server
	stores    map[string]*destinationtest.Store
	// postgreSQL is nil until a script starts it.
	postgreSQL *dbtest.Server

	mu            sync.Mutex
	storeRequests []storeRequest
	// received has the Authorization headers and bodies of the web service's requests, by path.
	received map[string]string
	// recovered lets the receivers whose names begin with "down" accept requests.
	recovered bool
}

// storeRequest is a request to AWS Secrets Manager. Its client chooses the version IDs and the
// ARNs are fixed, so repeating the requests gives the same contents.
type storeRequest struct {
	Header http.Header `json:"header"`
	Body   string      `json:"body"`
}

func (s *services) startSystems(saved *serviceState) {
	for program, pkg := range map[string]string{"curl": "curl", "jq": "jq", "oathtool": "oathtool", "openssl": "openssl", "ssh-keygen": "openssh-client"} {
		if _, err := exec.LookPath(program); err != nil { // the scripts run these
			s.t.Skipf("needs %s (Debian package %s)", program, pkg)
		}
	}
	s.startDirectory(saved.Entries)
	s.startStores(saved.StoreRequests)
	s.iam = iamtest.Unstarted()
	s.iam.Reliable() // earlier releases do not retry
	if saved.IAM == nil {
		s.iam.Add("role", "/", "billing")
		s.iam.Add("user", "/", "legacy")
	} else if err := s.iam.Load(saved.IAM); err != nil {
		s.t.Fatal(err)
	}
	s.serve(iamPort, s.iam)
}

func (s *services) startDirectory(entries map[string]ldaptest.Attributes) {
	d := ldaptest.OpenLDAP(s.t)
	d.Delete(d.BindDN)
	if entries == nil {
		d.AddUserAt(d.BindDN, "conclave", initial)
		d.AddUser("billing", initial)
		d.AddUser("reports", initial)
		d.AddGroup("developers", d.AddUser("lena", initial))
	}
	for dn, attributes := range entries {
		d.Add(dn, attributes)
	}
	s.directory = d
	go forward(s.listen(ldapPort), strings.TrimPrefix(d.PlainURL, "ldap://"))
}

func (s *services) startStores(requests []storeRequest) {
	s.aws = smtest.Start(s.t)
	s.aws.Reliable() // earlier releases do not retry
	s.aws.Keys.AccessKeyID, s.aws.ARNSuffix = initial, "Stable"
	for _, saved := range requests {
		r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(saved.Body))
		r.Header = saved.Header
		s.aws.ServeHTTP(httptest.NewRecorder(), r)
	}
	s.serve(awsPort, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the store rejects a partial body
		r.Body = io.NopCloser(bytes.NewReader(body))
		s.mu.Lock()
		defer s.mu.Unlock()
		s.storeRequests = append(s.storeRequests, storeRequest{r.Header.Clone(), string(body)})
		s.aws.ServeHTTP(w, r)
	}))

	azure, infisical := azuretest.Start(s.t), infisicaltest.Start(s.t)
	azure.Reliable() // for the earlier release
	infisical.Reliable()
	azure.Credential, infisical.ClientSecret = initial, initial
	infisical.Unlimited()
	s.stores = map[string]*destinationtest.Store{
		"aws": destinationtest.OfAWS(s.aws), "azure": destinationtest.OfAzure(s.t, azure), "infisical": destinationtest.OfInfisical(infisical),
	}
	s.proxy(azurePort, s.stores["azure"])
	s.proxy(infisicalPort, s.stores["infisical"])
}

// proxy serves a store without TLS, because its certificate does not name the host of the services.
func (s *services) proxy(port string, store *destinationtest.Store) {
	target, err := url.Parse(store.Settings.Url)
	if err != nil {
		s.t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(store.Settings.Ca))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	s.t.Cleanup(transport.CloseIdleConnections)
	s.serve(port, &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }, Transport: transport})
}

func (s *services) saveSystems(state *serviceState) {
	state.Entries = map[string]ldaptest.Attributes{}
	s.directory.Admin(func(conn *goldap.Conn) error {
		found, err := conn.Search(goldap.NewSearchRequest(ldaptest.Base, goldap.ScopeWholeSubtree, 0, 0, 0, false, "(|(objectClass=person)(objectClass=groupOfNames))", nil, nil))
		for i := 0; err == nil && i < len(found.Entries); i++ {
			attributes := ldaptest.Attributes{}
			for _, a := range found.Entries[i].Attributes {
				attributes[a.Name] = a.Values
			}
			state.Entries[found.Entries[i].DN] = attributes
		}
		return err
	})
	state.IAM = s.iam.Save()
	s.mu.Lock()
	defer s.mu.Unlock()
	state.StoreRequests = s.storeRequests
}

func (s *services) setClock(now func() time.Time) {
	if s.iam != nil {
		s.iam.Set(iamtest.Behavior{Now: now})
		s.aws.SetClock(now)
	}
}

// collect is the handler of audit sinks, rotators and all webhooks but the first.
func (s *services) collect(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a partial body lacks what a script waits for
	name := r.PathValue("receiver")
	s.mu.Lock()
	defer s.mu.Unlock()
	if strings.HasPrefix(name, "down") && !s.recovered {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if s.received == nil {
		s.received = map[string]string{}
	}
	s.received[name] += r.Header.Get("Authorization") + "\n" + string(body) + "\n"
	var step struct {
		ID      string          `json:"id"`
		Pending json.RawMessage `json:"pending,omitempty"`
	}
	if strings.HasSuffix(name, "rotator") && json.Unmarshal(body, &step) == nil {
		_ = json.NewEncoder(w).Encode(step)
	}
}

// step changes or inspects a service for a script.
func (s *services) step(name string, args []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ok bool
	switch name {
	case "recover":
		s.recovered, ok = true, true
	case "received":
		ok = strings.Contains(s.received[args[0]], strings.Join(args[1:], " "))
	case "ldap-accepts":
		ok = s.directory.Accepts(s.directory.UserDN(args[0]), args[1])
	case "aws-accepts":
		ok = s.iam.Accepts(args[0], args[1])
	case "store-has":
		value, _ := s.stores[args[0]].Get(args[1])
		ok = strings.Contains(value, args[2])
	default:
		s.t.Fatalf("a script has the unknown step %q", name)
	}
	if !ok {
		return errors.New("the service says no")
	}
	return nil
}

// databaseLogin starts a SQL server, and logs in with new credentials of the role of the same name.
// Only a full run starts these servers, because their setup takes seconds of CPU time.
func (s *services) databaseLogin(at *site, role string) error {
	if testsize.Short() {
		return nil
	}
	var server *dbtest.Server
	if role == "postgresql" {
		server = dbtest.PostgreSQL(s.t)
		server.Exec("CREATE ROLE keeper SUPERUSER LOGIN PASSWORD '" + initial + "'")
		server.Exec("CREATE ROLE shop")
		go forward(s.listen(postgreSQLPort), server.Address())
	} else {
		server = dbtest.MariaDB(s.t)
		server.Exec("GRANT ALL ON *.* TO keeper@'%' IDENTIFIED BY '" + initial + "' WITH GRANT OPTION")
		go forward(s.listen(mysqlPort), server.Address())
	}
	status, a := at.do(request{Method: http.MethodGet, Path: "sql/creds/" + role})
	if status != http.StatusOK {
		return fmt.Errorf("status %d: %v", status, a)
	}
	user := fmt.Sprint(dig(a, "data.username"))
	if role == "postgresql" { // the clock of a fixture's node is in the past, and that of the server is not
		server.Exec(`ALTER ROLE "` + user + `" VALID UNTIL 'infinity'`)
	}
	_, err := server.Query(user, fmt.Sprint(dig(a, "data.password")), "SELECT 1")
	return err
}

// startPostgreSQL starts a server unless one runs, and writes its settings for psql to a file.
func (s *services) startPostgreSQL(file string) error {
	if s.postgreSQL == nil {
		s.postgreSQL = dbtest.PostgreSQL(s.t)
		go forward(s.listen(overlapPort), s.postgreSQL.Address())
	}
	const settings = "export PGHOST=%s PGPORT=%s PGUSER=%s PGPASSWORD=%q PGDATABASE=postgres\n"
	return os.WriteFile(file, fmt.Appendf(nil, settings, s.host, overlapPort, s.postgreSQL.User, s.postgreSQL.Password), 0o600)
}

// startMySQL starts a server of the kind mariadb or mysql. It writes the file KIND.sh to a
// directory, with the shell functions sql for the administrator, and as for another user.
func (s *services) startMySQL(kind, dir string) error {
	start, client, port := func(t testing.TB) *dbtest.Server { return dbtest.MariaDB(t) }, "mariadb", mysqlPort
	if kind == "mysql" {
		start, client, port = dbtest.MySQL, dbtest.CondaProgram(s.t, "mysql", "mysql-client", "mysql"), secondMySQLPort
	}
	server := start(s.t)
	go forward(s.listen(port), server.Address())
	const functions = `address=%[1]s:%[2]s
as() { MYSQL_PWD=$2 %[3]q --no-defaults --batch --skip-column-names -h %[1]s -P %[2]s -u "$1" "${@:3}"; }
sql() { as %[4]s %[5]q "$@"; }
`
	return os.WriteFile(filepath.Join(dir, kind+".sh"), fmt.Appendf(nil, functions, s.host, port, client, server.User, server.Password), 0o600)
}
