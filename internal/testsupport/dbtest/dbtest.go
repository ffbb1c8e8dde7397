// Package dbtest starts databases for tests: the programs of Debian's packages, in a private
// directory, on loopback, until the test ends.
package dbtest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Server is a running database.
type Server struct {
	Host string
	Port int
	// User and Password are those of an administrator who may do everything.
	User, Password string
	// CA is the authority behind the certificate of the server, in PEM, if it has TLS.
	CA string
	// Dir has the files of the server.
	Dir string

	t       testing.TB
	program string
	args    []string
	login   func(ctx context.Context, user, password string) (*Session, error)
	hello   string    // a statement that any server answers
	end     os.Signal // ends the server without waiting for its clients
	mu      sync.Mutex
	process *exec.Cmd
	ended   chan struct{}
}

// Option changes how a server is started.
type Option func(*options)

type options struct {
	tls       bool
	clientCA  string
	settings  []string
	noACLFile bool
}

// TLS gives the server a certificate for its address and for "localhost". It takes connections
// without TLS as well if it can.
func TLS(o *options) { o.tls = true }

// ClientCA is TLS for a server that takes certificates of clients which an authority has issued, in
// PEM. PostgreSQL then wants one from everybody but the administrator.
func ClientCA(authority string) Option {
	return func(o *options) { o.tls, o.clientCA = true, authority }
}

// NoACLFile has Redis keep its users in redis.conf.
func NoACLFile(o *options) { o.noACLFile = true }

// With adds settings in the server's own form: "log_statement=all" for PostgreSQL, "log-bin" for
// MariaDB, "replicaof 127.0.0.1 6379" for Redis.
func With(settings ...string) Option {
	return func(o *options) { o.settings = append(o.settings, settings...) }
}

// Address is host:port.
func (s *Server) Address() string { return net.JoinHostPort(s.Host, strconv.Itoa(s.Port)) }

// TLSConfig trusts the server, and nobody else.
func (s *Server) TLSConfig() *tls.Config {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(s.CA))
	return &tls.Config{RootCAs: pool, ServerName: s.Host, MinVersion: tls.VersionTLS12}
}

// nobody runs the servers, because most of them refuse to run as root.
const nobody = 65534

// newServer returns a server that is not started, with its private directory.
func newServer(t testing.TB, opts []Option) (*Server, *options) {
	t.Helper()
	o := new(options)
	for _, f := range opts {
		f(o)
	}
	dir, err := os.MkdirTemp("", "conclave-db") // those of the test are closed to others than root
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{t: t, Host: "127.0.0.1", Port: FreePort(t), User: "admin", Password: "the admin's pass:w@rd/%", Dir: dir, end: syscall.SIGTERM}
	t.Cleanup(func() {
		s.Stop()
		_ = os.RemoveAll(dir)
	})
	if o.tls {
		ca := testca.New(t, "database tests")
		pair := ca.Issue(x509.Certificate{DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
		s.CA = ca.PEM()
		s.write("ca.pem", s.CA)
		s.write("clients.pem", cmp.Or(o.clientCA, s.CA))
		s.write("server.pem", pair.PEM())
		s.write("server.key", pair.KeyPEM())
	}
	s.own(dir)
	return s, o
}

// FreePort returns a port outside of the range that the kernel hands out, so that nobody gets it by
// chance before the server has it. A UDP socket with the same number keeps other callers, in any
// process, from choosing it while its server is not running.
func FreePort(t testing.TB) int {
	t.Helper()
	syscall.ForkLock.RLock() // a child would keep the trial listener open until its exec
	defer syscall.ForkLock.RUnlock()
	for range 100 {
		port := 10000 + rand.IntN(20000)
		address := fmt.Sprintf("127.0.0.1:%d", port)
		reservation, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = reservation.Close() })
		if l, err := net.Listen("tcp", address); err == nil {
			_ = l.Close()
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

func (s *Server) path(name string) string { return filepath.Join(s.Dir, name) }

// write makes a file that the server alone can read.
func (s *Server) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(s.path(name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.own(s.path(name))
}

func (s *Server) own(path string) {
	if os.Getuid() == 0 {
		if err := os.Chown(path, nobody, nobody); err != nil {
			s.t.Fatal(err)
		}
	}
}

// command returns one that runs as the server does, and ends with the test's process.
func (s *Server) command(program string, args ...string) *exec.Cmd {
	x := exec.Command(program, args...)
	x.Dir = s.Dir
	x.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.Dir, "TMPDIR=" + s.Dir, "LC_ALL=C.UTF-8"}
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if os.Getuid() == 0 {
		x.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return x
}

// run waits for a program that prepares the server.
func (s *Server) run(program string, args ...string) {
	s.t.Helper()
	if out, err := s.command(program, args...).CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", filepath.Base(program), err, out)
	}
}

// Start starts the server, also after Stop, and waits until it answers.
func (s *Server) Start() {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	log, err := os.OpenFile(s.path("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	x := s.command(s.program, s.args...)
	x.Stdout, x.Stderr = log, log
	if err := x.Start(); err != nil {
		s.t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = x.Wait()
		close(ended)
	}()
	s.process, s.ended = x, ended
	testwait.Eventually(s.t, func() error {
		select {
		case <-ended:
			s.t.Fatalf("%s has ended:\n%s", filepath.Base(s.program), s.Log())
		default:
		}
		_, err := s.Query(s.User, s.Password, s.hello)
		return err
	})
}

// Session is that of a user who has logged in.
type Session struct {
	query func(ctx context.Context, statement string) ([][]string, error)
	close func()
}

// Close ends it. It is ended with the test, too.
func (s *Session) Close() { s.close() }

// Query runs one statement, and returns the rows of its answer. For Redis that is a command whose
// words are parted by spaces.
func (s *Session) Query(statement string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return s.query(ctx, statement)
}

// Login opens a session.
func (s *Server) Login(user, password string) (*Session, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	session, err := s.login(ctx, user, password)
	if err == nil {
		s.t.Cleanup(session.close)
	}
	return session, err
}

// Query runs one statement in a session of its own.
func (s *Server) Query(user, password, statement string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	session, err := s.login(ctx, user, password)
	if err != nil {
		return nil, err
	}
	defer session.close()
	return session.query(ctx, statement)
}

// Exec runs statements as the administrator.
func (s *Server) Exec(statements ...string) {
	s.t.Helper()
	for _, statement := range statements {
		if _, err := s.Query(s.User, s.Password, statement); err != nil {
			s.t.Fatalf("%v\n%s", err, statement)
		}
	}
}

// Stop ends the server as an operator would, without waiting for its clients.
func (s *Server) Stop() { s.stop(s.end) }

// Kill ends the server as a crash does.
func (s *Server) Kill() { s.stop(syscall.SIGKILL) }

func (s *Server) stop(signal os.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process == nil {
		return
	}
	_ = s.process.Process.Signal(signal)
	select {
	case <-s.ended:
	case <-time.After(30 * time.Second):
		s.t.Errorf("%s does not end, and is killed:\n%s", filepath.Base(s.program), s.Log())
		_ = s.process.Process.Kill()
		<-s.ended
	}
	s.process = nil
}

// Log returns what the server has logged so far.
func (s *Server) Log() string {
	text, err := os.ReadFile(s.path("log"))
	if err != nil {
		s.t.Error(err)
	}
	return string(bytes.ToValidUTF8(text, nil))
}

// find returns the path of a program, one in PATH before others, or skips the test.
func find(t testing.TB, pkg string, names ...string) string {
	t.Helper()
	testsize.Heavy(t)
	for _, name := range names {
		found, _ := filepath.Glob(name)
		if path, err := exec.LookPath(name); err == nil {
			found = []string{path}
		}
		if len(found) > 0 {
			return found[len(found)-1]
		}
	}
	t.Skipf("needs %s (Debian package %s)", filepath.Base(names[0]), pkg)
	return ""
}
