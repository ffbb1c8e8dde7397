// Package script runs local executables as rotators. docs/secrets/rotators.md has the protocol.
package script

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/child"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/rotator"
)

const maxOutput = 64 << 10

// Script is a rotator. Its errors never quote its output, which can have secrets.
type Script struct {
	path   string
	stderr io.Writer
}

// Open returns the script in a file. It does not search PATH.
func Open(file string, stderr io.Writer) (*Script, error) {
	path, err := filepath.Abs(file)
	if err == nil {
		path, err = exec.LookPath(path)
	}
	if err != nil {
		return nil, fmt.Errorf("%s must be an executable file: %w", file, cmp.Or(errors.Unwrap(err), err))
	}
	return &Script{path, stderr}, nil
}

// Directory returns the executables that a directory has now. The lookup finds no other file,
// whatever name the cluster sends.
func Directory(dir string, stderr io.Writer) (names []string, lookup func(name string) (rotator.Rotator, error), err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot list the scripts: %w", err)
	}
	scripts := map[string]*Script{}
	for _, entry := range entries {
		if s, err := Open(filepath.Join(dir, entry.Name()), stderr); err == nil && entry.Name()[0] != '.' {
			scripts[entry.Name()] = s
		}
	}
	for _, name := range []string{"database", "random"} {
		if scripts[name] != nil {
			return nil, nil, fmt.Errorf("%s has the name of a built-in rotator; rename it", filepath.Join(dir, name))
		}
	}
	return slices.Sorted(maps.Keys(scripts)), func(name string) (rotator.Rotator, error) {
		if s := scripts[name]; s != nil {
			return s, nil
		}
		return nil, fmt.Errorf("%s has no executable named %q; add it, and start the command again", dir, name)
	}, nil
}

// Issue implements rotator.Rotator.
func (s *Script) Issue(ctx context.Context, r rotator.Request) (rotator.Credential, error) {
	out, err := s.run(ctx, "issue", r, r.Proposed)
	if err != nil || out == "" {
		return rotator.Credential{}, err
	}
	issued, ok := parseIssued(out)
	switch {
	case !ok:
		return rotator.Credential{}, errors.New(`issue must print nothing, or one JSON object with the string "value" and optionally the string or number "id"; send other output to standard error`)
	case issued.ID != "" && r.Current.ID == "":
		return rotator.Credential{}, errors.New("issue printed an ID, but the credential has none; name its variable with `" + advice.AnySchedule + " --id VARIABLE`")
	}
	issued.ID = cmp.Or(issued.ID, r.Current.ID)
	return issued, nil
}

// parseIssued ignores other fields, because scripts pass on the response of an issuer, where the
// key exists by now.
func parseIssued(out string) (c rotator.Credential, ok bool) {
	var issued struct {
		Value string
		ID    any
	}
	d := json.NewDecoder(strings.NewReader(out))
	d.UseNumber()
	ok = d.Decode(&issued) == nil && d.InputOffset() == int64(len(out))
	c.Value = issued.Value
	switch id := issued.ID.(type) {
	case nil:
	case string:
		c.ID = id
	case json.Number:
		c.ID = id.String()
	default:
		return c, false
	}
	// The decoder replaces invalid UTF-8, and a variable cannot have a NUL.
	return c, ok && c.Value != "" && !strings.ContainsAny(c.Value+c.ID, "\x00"+string(utf8.RuneError))
}

// Check implements rotator.Rotator.
func (s *Script) Check(ctx context.Context, r rotator.Request, c rotator.Credential) (bool, error) {
	c.ID = cmp.Or(c.ID, r.Current.ID)
	out, err := s.run(ctx, "check", r, c)
	if err == nil && out != "accepted" && out != "rejected" {
		err = errors.New(`check must print only "accepted" or "rejected"; send other output to standard error`)
	}
	return out == "accepted", err
}

// Revoke implements rotator.Rotator.
func (s *Script) Revoke(ctx context.Context, r rotator.Request, c rotator.Credential) error {
	_, err := s.run(ctx, "revoke", r, c)
	return err
}

// input has every key even if it is empty, so that scripts need no defaults.
func input(r rotator.Request, target rotator.Credential) io.Reader {
	arguments := map[string]string{}
	maps.Copy(arguments, r.Arguments)
	in := map[string]any{"rotation": r.Rotation, "arguments": arguments}
	for name, c := range map[string]rotator.Credential{"target": target, "current": r.Current, "proposed": r.Proposed, "former": r.Former} {
		in[name] = map[string]string{"value": c.Value, "id": c.ID}
	}
	text, _ := json.Marshal(in) // only strings
	return bytes.NewReader(append(text, '\n'))
}

// environment is the worker's, without its login. A variable such as BASH_ENV would let the cluster
// send code.
func environment(stored map[string]string) ([]string, error) {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CONCLAVE_") || strings.HasPrefix(v, "VAULT_") })
	for name, value := range stored {
		if !dotenv.IsName(name) || dotenv.Steers(strings.ToUpper(name)) || dotenv.LoadsCode(name) || dotenv.Evaluated(name) {
			return nil, fmt.Errorf("the scripts' environment cannot set %q; remove it, and set it on the worker if a script needs it", name)
		}
		env = append(env, name+"="+value)
	}
	return env, nil
}

func (s *Script) run(ctx context.Context, verb string, r rotator.Request, target rotator.Credential) (string, error) {
	env, err := environment(r.Environment)
	if err != nil {
		return "", err
	}
	temporary, err := os.MkdirTemp("", "conclave-rotator-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(temporary)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	out, x := &output{overflow: cancel}, exec.Command(s.path, verb)
	x.Env, x.Stdin, x.Stdout, x.Stderr = append(env, "TMPDIR="+temporary), input(r, target), out, s.stderr
	switch err, name := child.Run(ctx, x), filepath.Base(s.path)+" "+verb; {
	case len(out.text) > maxOutput:
		return "", fmt.Errorf("`%s` printed more than 64 KiB; send other output to standard error", name)
	case err == nil:
		return strings.TrimSpace(strings.TrimPrefix(string(out.text), "\ufeff")), nil
	case ctx.Err() != nil:
		return "", fmt.Errorf("`%s` was stopped; a step can take one minute: %w", name, ctx.Err())
	case x.Process == nil:
		return "", fmt.Errorf("`%s` did not start; check its #! line and line endings: %w", name, err)
	default:
		return "", fmt.Errorf("`%s` failed: %w; see its standard error on the worker", name, err)
	}
}

type output struct {
	text     []byte
	overflow func()
}

func (o *output) Write(p []byte) (int, error) {
	if o.text = append(o.text, p...); len(o.text) > maxOutput {
		o.overflow()
		return 0, io.ErrShortWrite
	}
	return len(p), nil
}
