//go:build accept && linux

package speed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// site is a single node of Conclave or Vault at one size, and a caller of it.
type site struct {
	t       *testing.T
	percent int
	// Either cluster or vault is set.
	cluster *harness.Cluster
	vault   *harness.Vault
	// api sends the requests, over HTTP unless as has selected gRPC.
	api, grpc harness.Caller
	// proxy, if set, serves the reads over gRPC.
	proxy grpc.ClientConnInterface
	// Commands run in dir, with the context in home.
	program, dir, home, stdin string
	env                       []string
	visit                     func(page string) string

	// values, size and index are for expand.
	values      map[string]string
	size, index int

	// helpers are further processes that do a row's work, and spent is the CPU time of its clients.
	helpers []int
	spent   time.Duration
}

var measuredCalls atomic.Int64

// nextIndex selects an index that no fixture and no other call has used.
func (s *site) nextIndex() { s.index = 500_000 + int(measuredCalls.Add(1)) }

// callTime limits a command, so that one slow row cannot use up the time of the whole table.
const callTime = time.Minute

func conclaveSite(t *testing.T, percent int) *site {
	c := harness.Start(t, harness.Options{Nodes: 1, Configure: func(n *harness.Node) { n.Configure("ui = true") }})
	scheduled(t, c) // skips the test without scheduler statistics
	return &site{
		t: t, percent: percent, cluster: c, api: c.HTTP(c.Nodes[0]), grpc: c.GRPC(),
		program: harness.Binary(t, harness.Build{}), dir: t.TempDir(), home: c.Home(), env: c.Environment(), values: map[string]string{},
	}
}

func vaultSite(t *testing.T, percent int) *site {
	v := harness.StartSourceVault(t, "")
	api := harness.Caller{URL: v.Address, Token: v.Token, HTTP: harness.HTTPS(t, v.CA)}
	s := &site{t: t, percent: percent, vault: v, api: api, program: harness.VaultProgram(t), dir: v.Dir, home: v.Dir, env: v.Environment(), values: map[string]string{}}
	prepare(t, []*site{s}, []step{
		write("sys/audit/file", fmt.Sprintf(`{"type": "file", "options": {"file_path": %q}}`, filepath.Join(v.Dir, "audit.log"))),
		write("sys/mounts/secret", `{"type": "kv", "options": {"version": "2"}}`),
	})
	s.await(write("secret/data/first", `{"data": {"a": "b"}}`)) // the mount is upgraded in the background
	return s
}

func (s *site) String() string {
	if s.vault != nil {
		return fmt.Sprintf("Vault at %d%%", s.percent)
	}
	return fmt.Sprintf("Conclave at %d%%", s.percent)
}

func (s *site) clone() *site {
	other := *s
	other.values = maps.Clone(s.values)
	return &other
}

func (s *site) count(of size) int { return max(1, of.usual*s.percent/100) }

func (s *site) forRow(t *testing.T, of size) *site {
	s = s.clone()
	s.t, s.size = t, s.count(of)
	return s
}

// as returns the site for the holder of the token in a value, or for the operator, at an interface.
func (s *site) as(value, via string) *site {
	s = s.clone()
	if value != "" {
		s.api, s.env = s.api.As(s.values[value]), append(slices.Clip(s.env), "CONCLAVE_TOKEN="+s.values[value])
	}
	switch via {
	case viaGRPC:
		s.api = s.grpc.As(s.api.Token)
	case viaConsole:
		s.visit = (&system{t: s.t, web: s.api.HTTP, urls: []string{s.api.URL}, token: s.api.Token}).signIn()
	}
	return s
}

// cpu is the time that the server, its helpers and the finished commands have used.
func (s *site) cpu() time.Duration {
	var server int
	if s.vault != nil {
		server = s.vault.PIDs[0]
	} else {
		server = s.cluster.Nodes[0].PID()
	}
	used, _ := schedulerTime(append(slices.Clip(s.helpers), server))
	return used + s.spent
}

// awaitIdle returns after a period in which the server has used less than a tenth of a core.
func (s *site) awaitIdle(period time.Duration) {
	for began := time.Now(); time.Since(began) < callTime; {
		before := s.cpu()
		<-time.After(period)
		if s.cpu()-before < period/10 {
			return
		}
	}
	s.t.Errorf("%v is still busy after %v", s, callTime)
}

func (s *site) await(do step) {
	testwait.Within(s.t, callTime, func() error {
		_, err := do(s)
		return err
	})
}

// expand replaces $i with the index, $last with the highest index of the row's size, $tens with a
// tenth of the index, and other names with their values. The numbers have six digits, so that a
// list ends with $last.
func (s *site) expand(text string) string {
	return os.Expand(text, func(name string) string {
		switch name {
		case "i":
			return fmt.Sprintf("%06d", s.index)
		case "last":
			return fmt.Sprintf("%06d", s.size-1)
		case "tens":
			return fmt.Sprintf("%06d", s.index/10)
		}
		value, ok := s.values[name]
		if !ok {
			s.t.Errorf("no step has set $%s", name)
		}
		return value
	})
}

// step acts on a site, and returns the output. It expands the strings that it was made with.
type step func(*site) (string, error)

func firstOf(a, b step) step {
	if a != nil {
		return a
	}
	return b
}

func send(verb, path, body string) step {
	return func(s *site) (string, error) {
		r, err := s.api.Try(s.t.Context(), verb, s.expand(path), []byte(s.expand(body)))
		if r.Body != nil {
			return string(r.Body), err
		}
		return string(r.Data), err
	}
}

func read(path string) step        { return send("read", path, "") }
func list(path string) step        { return send("list", path, "") }
func write(path, body string) step { return send("write", path, body) }

// cli runs a command, which must exit with code 0.
func cli(line string) step {
	return func(s *site) (string, error) {
		ctx, cancel := context.WithTimeout(s.t.Context(), callTime)
		defer cancel()
		var out bytes.Buffer
		x := s.command(ctx, line)
		x.Stdout, x.Stderr = &out, &out
		err := x.Run()
		if x.ProcessState != nil {
			s.spent += x.ProcessState.UserTime() + x.ProcessState.SystemTime()
		}
		if err != nil {
			err = fmt.Errorf("%s: %w\n%.1000s", line, errors.Join(err, ctx.Err()), &out)
		}
		return out.String(), err
	}
}

func (s *site) command(ctx context.Context, line string) *exec.Cmd {
	x := exec.CommandContext(ctx, s.program, strings.Fields(s.expand(line))...)
	x.Dir, x.Env, x.Stdin = s.dir, append(slices.Clip(s.env), "HOME="+s.home), strings.NewReader(s.stdin)
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return x
}

// page loads a page of the console.
func page(address string) step {
	return func(s *site) (string, error) { return s.visit(s.expand(address)), nil }
}

// inOrder returns the output of the last step.
func inOrder(steps ...step) step {
	return func(s *site) (out string, err error) {
		for _, do := range steps {
			if out, err = do(s); err != nil {
				break
			}
		}
		return out, err
	}
}

// repeat runs steps for each index of a size, with so many workers.
func repeat(of size, workers int, steps ...step) step {
	return func(s *site) (string, error) {
		all, ctx := errgroup.WithContext(s.t.Context())
		all.SetLimit(workers)
		for i := 0; i < s.count(of) && ctx.Err() == nil; i++ {
			one := s.clone()
			one.index = i
			all.Go(func() error {
				_, err := inOrder(steps...)(one)
				return err
			})
		}
		return "", all.Wait()
	}
}

// by runs steps with the token in a value.
func by(value string, steps ...step) step {
	return func(s *site) (string, error) { return inOrder(steps...)(s.as(value, viaHTTP)) }
}

// keep sets a value to a JSON field of a step's output: a string, or the items of an array.
func keep(value, field string, do step) step {
	pattern := regexp.MustCompile(`"` + field + `":\s*(?:"([^"]+)"|\[([^]]+))`)
	return func(s *site) (string, error) {
		out, err := do(s)
		if err != nil {
			return "", err
		}
		match := pattern.FindStringSubmatch(out)
		if match == nil {
			return "", fmt.Errorf("the output lacks the field %s: %.1000s", field, out)
		}
		s.values[value] = match[1] + match[2]
		return out, nil
	}
}

func set(value, text string) step {
	return func(s *site) (string, error) {
		s.values[value] = s.expand(text)
		return "", nil
	}
}

// join sets a value to an item for each index of a size.
func join(value string, of size, item, separator string) step {
	return func(s *site) (string, error) {
		one, items := s.clone(), make([]string, s.count(of))
		for one.index = range items {
			items[one.index] = one.expand(item)
		}
		s.values[value] = strings.Join(items, separator)
		return "", nil
	}
}

func file(name, content string) step {
	return func(s *site) (string, error) {
		path := filepath.Join(s.dir, s.expand(name))
		return "", errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(s.expand(content)), 0o600))
	}
}

func shows(want string, do step) step {
	return func(s *site) (string, error) {
		out, err := do(s)
		if err == nil && !strings.Contains(out, s.expand(want)) {
			err = fmt.Errorf("the output lacks %q: %.1000s", s.expand(want), out)
		}
		return out, err
	}
}

// fails succeeds if a step fails with an error that has the given text.
func fails(text string, do step) step {
	return func(s *site) (string, error) {
		out, err := do(s)
		if err == nil || !strings.Contains(err.Error(), text) {
			return "", fmt.Errorf("want an error with %q, got %v", text, err)
		}
		return out, nil
	}
}
