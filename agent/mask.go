package agent

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"os"
	"os/signal"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/agent/internal/mask"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// masking has the program's output, which is Run's own without Options.Mask.
type masking struct {
	stdout, stderr *os.File
	texts          mask.Set
	// declared and unmasked are by uppercase name.
	declared map[string]string
	unmasked map[string]bool
}

// openOutput returns a function that waits for the rest of the output.
func (a *agent) openOutput() (finish func() error, err error) {
	m := &a.masking
	if m.stdout, m.stderr = os.Stdout, os.Stderr; !a.Mask {
		return func() error { return nil }, nil
	}
	m.declared, m.unmasked = map[string]string{}, map[string]bool{}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // or "| head" would prevent the revocation of leases
	if m.stdout, finish, err = m.texts.Pipe(os.Stdout); err != nil {
		return nil, err
	}
	first, _ := os.Stdout.Stat()
	if second, _ := os.Stderr.Stat(); os.SameFile(first, second) { // one pipe keeps the order
		m.stderr = m.stdout
		return finish, nil
	}
	finishStdout := finish
	stderr, finishStderr, err := m.texts.Pipe(os.Stderr)
	m.stderr = stderr
	return func() error { return errors.Join(finishStdout(), finishStderr()) }, err
}

// readDeclarations applies "env annotate" to masking.
func (a *agent) readDeclarations() {
	ctx, cancel := context.WithTimeout(a.set.ctx, 10*time.Second)
	defer cancel()
	for _, input := range a.wanted.inputs {
		s := input.content.secret
		if !a.Mask || s == nil || !isConfig(s.Path) {
			continue
		}
		service, err := a.set.cluster.Service(ctx, path.Dir(path.Dir(s.Path)))
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			a.Log("masking ignores the declared kinds of %s: %v", s.Path, err)
		}
		for _, e := range service.GetEnvironments() {
			for _, v := range e.Variables {
				if e.Mount+"/data/"+e.Path == input.content.at {
					a.masking.declared[strings.ToUpper(v.Name)] = v.GetDeclared()
				}
			}
		}
	}
}

// maskValues must precede each delivery. It includes the sources, because a variable can contain a
// credential without looking like one.
func (a *agent) maskValues(r *rendering) {
	if !a.Mask {
		return
	}
	m := &a.masking
	var files, short []string
	for _, input := range r.inputs {
		files = append(files, input.content.fileFields()...)
	}
	for _, input := range r.inputs {
		for name, value := range input.content.fields {
			m.add(name, value, slices.Contains(files, name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		if key := strings.ToUpper(name); !m.add(strings.TrimPrefix(name, a.Prefix), r.files[name], r.paths[name] != "") && !m.unmasked[key] {
			short, m.unmasked[key] = append(short, name), true
		}
	}
	if short != nil {
		a.Log("not masked, because they have credentials under %d bytes: %s", mask.MinLength, strings.Join(short, ", "))
	}
}

// add reports whether all credentials in a variable can be masked.
func (m *masking) add(name, value string, isFile bool) (all bool) {
	credentials, _ := reference.Classify(name, []byte(value), reference.Declared(m.declared[strings.ToUpper(name)], isFile))
	if all = true; len(credentials) > 0 {
		m.texts.Add(value)
		for _, p := range dsn.Passwords(value) {
			if !p.Spaced { // as it is written, because encoders escape different characters
				m.texts.Add(value[p.Start:p.End])
			}
		}
	}
	for _, c := range credentials {
		all = m.texts.Add(string(c)) && all
		m.texts.AddKeys(string(c))
		m.texts.Add(strings.ReplaceAll(url.QueryEscape(string(c)), "+", "%20"))
	}
	return all
}
