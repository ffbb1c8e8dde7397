//go:build accept && linux

package siem

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// process is a server that a test stops, kills and starts again.
type process struct {
	t       *testing.T
	command func() *exec.Cmd
	ready   func() error
	running *exec.Cmd
}

func (p *process) Hang() { _ = syscall.Kill(-p.running.Process.Pid, syscall.SIGSTOP) }

func (p *process) Kill() {
	if p.running != nil {
		_ = syscall.Kill(-p.running.Process.Pid, syscall.SIGKILL)
		_ = p.running.Wait()
		p.running = nil
	}
}

func (p *process) Resume() {
	x := p.command()
	x.SysProcAttr = cmp.Or(x.SysProcAttr, new(syscall.SysProcAttr))
	x.SysProcAttr.Setpgid, x.SysProcAttr.Pdeathsig = true, syscall.SIGKILL
	log := must(os.OpenFile(filepath.Join(x.Dir, "output"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))(p.t)
	defer log.Close()
	x.Stdout, x.Stderr = log, log
	p.running = must(x, x.Start())(p.t)
	p.t.Cleanup(p.Kill)
	testwait.Within(p.t, patience, func() error {
		if err := p.ready(); err != nil {
			text, _ := os.ReadFile(log.Name())
			return fmt.Errorf("%w\n%s", err, text[max(0, len(text)-2000):])
		}
		return nil
	})
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	must(0, os.WriteFile(path, []byte(text), 0o600))(t)
}

type rsyslog struct {
	process
	dir string
}

func startRsyslog(t *testing.T) destination {
	program, err := exec.LookPath("/usr/sbin/rsyslogd")
	if err != nil {
		t.Skip("needs rsyslogd (Debian packages rsyslog and rsyslog-gnutls)")
	}
	r, host, authority := &rsyslog{dir: t.TempDir()}, testnet.Reserve()+".1", testca.New(t, "syslog")
	pair := authority.Issue(x509.Certificate{IPAddresses: []net.IP{net.ParseIP(host)}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	for name, text := range map[string]string{"ca.pem": authority.PEM(), "s.pem": pair.PEM(), "s.key": pair.KeyPEM()} {
		writeFile(t, filepath.Join(r.dir, name), text)
	}
	starts := 0
	r.process = process{t: t, command: func() *exec.Cmd {
		starts++ // Each start has its own file, because a kill can tear the last line.
		writeFile(t, filepath.Join(r.dir, "rs.conf"), fmt.Sprintf(`
global(workDirectory="%[1]s" defaultNetstreamDriverCAFile="%[1]s/ca.pem" defaultNetstreamDriverCertFile="%[1]s/s.pem" defaultNetstreamDriverKeyFile="%[1]s/s.key")
module(load="imtcp" streamDriver.name="gtls" streamDriver.mode="1" streamDriver.authMode="anon")
input(type="imtcp" address="%[2]s" port="6514" ruleset="r")
template(name="t" type="string" string="%%msg%%\n")
ruleset(name="r") { if $app-name == "conclave" then action(type="omfile" file="%[1]s/events-%03[3]d" template="t") }
`, r.dir, host, starts))
		x := exec.Command(program, "-n", "-f", filepath.Join(r.dir, "rs.conf"), "-iNONE")
		x.Dir = r.dir
		return x
	}, ready: func() error {
		c, err := net.Dial("tcp", host+":6514")
		if err == nil {
			err = c.Close()
		}
		return err
	}}
	r.Resume()
	return destination{receiver: r, settings: &conclavev1.AuditSink{Type: "syslog", Address: "tls://" + host + ":6514", Ca: authority.PEM(), AllowLoopback: true}}
}

func (r *rsyslog) Events() (events []string) {
	for _, file := range must(filepath.Glob(filepath.Join(r.dir, "events-*")))(r.t) {
		lines := strings.Split(string(must(os.ReadFile(file))(r.t)), "\n")
		events = append(events, lines[:len(lines)-1]...)
	}
	return events
}

type openSearch struct {
	process
	url string
}

func startOpenSearch(t *testing.T) *openSearch {
	prefix := filepath.Join(cmp.Or(os.Getenv("CONCLAVE_TEST_SERVERS"), "/opt/conclave"), "opensearch")
	home := filepath.Join(prefix, "libexec", "opensearch")
	if _, err := os.Stat(home); err != nil {
		t.Skipf("needs OpenSearch (conda-forge package opensearch) in %s", prefix)
	}
	dir, host := must(os.MkdirTemp("", "conclave-opensearch-"))(t), testnet.Reserve()+".1"
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	must(0, os.MkdirAll(filepath.Join(home, "plugins"), 0o755))(t) // The package lacks it.
	must(0, os.CopyFS(filepath.Join(dir, "config"), os.DirFS(filepath.Join(home, "config"))))(t)
	options := filepath.Join(dir, "config", "jvm.options")
	writeFile(t, options, regexp.MustCompile(`(?m)^.*gc\.log.*$`).ReplaceAllString(string(must(os.ReadFile(options))(t)), ""))
	var owner *syscall.Credential
	if os.Geteuid() == 0 { // OpenSearch does not run as root.
		nobody := must(user.Lookup("nobody"))(t)
		uid, gid := must(strconv.Atoi(nobody.Uid))(t), must(strconv.Atoi(nobody.Gid))(t)
		owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		must(0, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error { return cmp.Or(err, os.Chown(path, uid, gid)) }))(t)
	}
	s := &openSearch{url: "http://" + host + ":9200"}
	s.process = process{t: t, command: func() *exec.Cmd {
		x := exec.Command(filepath.Join(home, "bin", "opensearch"), "-Ediscovery.type=single-node", "-Enetwork.host="+host, "-Ehttp.port=9200",
			"-Epath.data="+dir+"/data", "-Epath.logs="+dir+"/logs", "-Ecluster.routing.allocation.disk.threshold_enabled=false")
		x.Dir, x.SysProcAttr = dir, &syscall.SysProcAttr{Credential: owner}
		x.Env = append(os.Environ(), "OPENSEARCH_PATH_CONF="+dir+"/config", "OPENSEARCH_TMPDIR="+dir, "OPENSEARCH_JAVA_HOME="+prefix+"/lib/jvm",
			"OPENSEARCH_JAVA_OPTS=-Xms512m -Xmx512m -XX:TieredStopAtLevel=1")
		return x
	}, ready: func() error { return s.call("GET", "/_cluster/health?wait_for_status=yellow", "", nil) }}
	s.Resume()
	s.must("PUT", "/_index_template/conclave-audit", must(sink.IndexTemplate(sink.DefaultIndex))(t), nil)
	s.must("PUT", "/"+sink.DefaultIndex, "", nil)
	return s
}

func (s *openSearch) destination() destination {
	return destination{receiver: s, once: true, settings: &conclavev1.AuditSink{Type: "opensearch", Address: s.url, Format: "native", AllowLoopback: true}}
}

func (s *openSearch) call(method, path, body string, out any) error {
	request := must(http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader(body)))(s.t)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s", method, path, text)
	}
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(text, out)
}

func (s *openSearch) must(method, path, body string, out any) {
	s.t.Helper()
	must(0, s.call(method, path, body, out))(s.t)
}

func (s *openSearch) Events() (events []string) {
	s.must("POST", "/_refresh", "", nil)
	path, query := "/"+sink.DefaultIndex+"/_search?scroll=1m", `{"size": 10000, "sort": ["_doc"]}`
	for {
		var page struct {
			ID   string `json:"_scroll_id"`
			Hits struct {
				Hits []struct {
					Source struct{ Message string } `json:"_source"`
				}
			}
		}
		if s.must("POST", path, query, &page); len(page.Hits.Hits) == 0 {
			s.must("DELETE", "/_search/scroll/_all", "", nil)
			return events
		}
		for _, hit := range page.Hits.Hits {
			events = append(events, hit.Source.Message)
		}
		path, query = "/_search/scroll", fmt.Sprintf(`{"scroll": "1m", "scroll_id": %q}`, page.ID)
	}
}
