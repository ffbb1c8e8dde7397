//go:build accept && linux

package speed

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	programsSource            = "testdata/programs.go"
	fleetTeams, fleetServices = 5, 20
	literals, references      = 25, 5
	programsInAProcess        = 1000
	// startingAtOnce keeps a fleet's start from overloading a small machine.
	startingAtOnce = 16
)

// fleet is a cluster with services, and the programs that use them.
type fleet struct {
	*harness.Cluster
	t           *testing.T
	dir, binary string
	paths       []string // of each service's variables
	contexts    []string
	files       []string // of each running program
	stops       []func()
	version     int // of the shared secrets
}

func serviceOf(i int) string { return fmt.Sprintf("t%d/s%d", i%fleetTeams, i%fleetServices) }

func sharedOf(team, i int) string { return fmt.Sprintf("t%d/shared/prod/r%d", team%fleetTeams, i) }

func (f *fleet) value() string { return fmt.Sprintf("shared-value-%03d", f.version) }

func (f *fleet) must(err error) {
	if f.t.Helper(); err != nil {
		f.t.Fatal(err)
	}
}

func newFleet(t *testing.T, build harness.Build, servers int) *fleet {
	f := &fleet{t: t, Cluster: harness.Start(t, harness.Options{Build: build, Profile: harness.Production}), contexts: make([]string, servers)}
	var err error
	f.dir, err = os.MkdirTemp("/dev/shm", "conclave-fleet-")
	f.must(err)
	t.Cleanup(func() { f.stop(); _ = os.RemoveAll(f.dir) })
	for team := range fleetTeams {
		owner := fmt.Sprint("t", team)
		f.Run("", "team", "create", owner)
		for i := range references + 1 { // nothing refers to the last one
			f.Run("", "kv", "put", "secret/"+sharedOf(team, i), "value="+f.value(), "--class", "variables", "--owner", owner, "--env", "prod")
		}
	}
	operator := f.Client()
	defer operator.Close()
	for i := range fleetServices {
		f.createService(i)
		f.Run("", "app", "create", serviceOf(i), "--env", "prod", "--turns=false") // the profile gives it turns, which TestRollout measures
		s, err := operator.Service(t.Context(), serviceOf(i))
		f.must(err)
		f.paths = append(f.paths, s.Environments[0].Mount+"/"+s.Environments[0].Path)
	}
	slots := make(chan struct{}, startingAtOnce)
	forEach(t, servers, func(i int) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		f.contexts[i] = filepath.Join(f.dir, fmt.Sprintf("server-%d.json", i))
		var issued struct{ Credential string }
		text, err := operator.Call(t.Context(), "write", "sys/apps/"+serviceOf(i)+"/prod/credential", nil)
		if err == nil {
			err = json.Unmarshal(text, &issued)
		}
		if err == nil {
			_, err = client.Enroll(t.Context(), issued.Credential, client.Config{Context: f.contexts[i]})
		}
		return err
	})
	return f
}

func (f *fleet) createService(i int) {
	f.Run("", "app", "create", serviceOf(i), "--env", "prod", "--identity", "cert", "--out", filepath.Join(f.dir, fmt.Sprint("token-", i)))
	plain := []string{"env", "set", "--app", serviceOf(i), "--env", "prod"}
	referring := append(plain[:len(plain):len(plain)], "--yes", "--ref")
	for v := range literals {
		plain = append(plain, fmt.Sprintf("SETTING%d=%s", v, strings.Repeat("x", 32)))
	}
	for v := range references {
		referring = append(referring, fmt.Sprintf("SHARED%d=${secret/%s#value}", v, sharedOf(i, v)))
	}
	f.Run("", plain...)
	f.Run("", referring...)
}

// start adds programs, and returns when they have their values.
func (f *fleet) start(programs int, children bool) {
	var process *json.Encoder
	for i, end := len(f.files), len(f.files)+programs; i < end; i++ {
		if process == nil || i%programsInAProcess == 0 {
			process = f.startProcess()
		}
		dir, err := os.MkdirTemp(f.dir, "program-")
		f.must(err)
		f.files = append(f.files, filepath.Join(dir, "values"))
		server := i % len(f.contexts)
		f.must(process.Encode(map[string]any{
			"Context": f.contexts[server], "Path": f.paths[server%fleetServices], "File": f.files[i], "Child": children,
			"Source": fmt.Sprintf("127.255.%d.%d", i/250, 1+i%250),
		}))
		if i >= startingAtOnce {
			f.await(f.files[i-startingAtOnce])
		}
	}
	f.await(f.files...)
}

func (f *fleet) startProcess() *json.Encoder {
	process := exec.Command(f.binary)
	process.Stderr = os.Stderr
	process.Env = append(os.Environ(), "GOMAXPROCS=8") // starting a child process blocks one of them
	input, err := process.StdinPipe()
	f.must(err)
	f.must(process.Start())
	f.stops = append(f.stops, sync.OnceFunc(func() {
		_ = input.Close()
		if err := process.Wait(); err != nil {
			f.t.Errorf("a part of the fleet: %v", err)
		}
	}))
	return json.NewEncoder(input)
}

func (f *fleet) stop() {
	for _, stop := range f.stops {
		stop()
	}
	f.files = nil
}

func (f *fleet) await(files ...string) {
	testwait.Within(f.t, 2*time.Minute, func() error {
		for ; len(files) > 0; files = files[1:] {
			if text, _ := os.ReadFile(files[0]); !strings.Contains(string(text), f.value()) {
				return fmt.Errorf("%s lacks version %d", files[0], f.version)
			}
		}
		return nil
	})
}

// change writes one shared secret of each team, and returns the time until all programs have it.
func (f *fleet) change() time.Duration {
	f.version++
	operator, began := f.HTTP(f.Leader()), time.Now()
	forEach(f.t, fleetTeams, func(team int) error {
		_, err := operator.Try(f.t.Context(), "write", "secret/data/"+sharedOf(team, 0), map[string]any{"data": map[string]string{"value": f.value()}})
		return err
	})
	f.await(f.files...)
	return time.Since(began)
}
