//go:build accept && linux

package databases

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	clientsOfVault = "../clients"
	keptPath       = "database/creds/kept"
)

// keptByClients has clients of Vault keep credentials of a PostgreSQL, unchanged, over HTTP. It
// returns their names.
func keptByClients(t *testing.T, pg *dbtest.Server, c *harness.Cluster) string {
	c.GRPC().Must(t, "write", "database/roles/kept", map[string]any{"db_name": "postgresql", "default_ttl": "4s", "max_ttl": "12s"})
	authority := filepath.Join(c.Dir, "authority.pem")
	if err := os.WriteFile(authority, c.Config().CA, 0o600); err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "VAULT_ADDR="+c.Balanced(), "VAULT_CACERT="+authority, "VAULT_TOKEN="+c.RootToken)
	t.Run("LifetimeWatcher", func(t *testing.T) { lifetimeWatcher(t, pg, env) })
	if testsize.Short() {
		return "vault/api"
	}
	t.Run("consul-template", func(t *testing.T) { consulTemplate(t, pg, env) })
	return "vault/api and consul-template"
}

func program(t *testing.T, env []string, name string, args ...string) *exec.Cmd {
	x := exec.CommandContext(t.Context(), name, args...)
	x.Env, x.Stderr = env, os.Stderr
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return x
}

func build(t *testing.T, folder, program string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "client")
	x := exec.CommandContext(t.Context(), "go", "build", "-o", binary, program)
	x.Dir = filepath.Join(clientsOfVault, folder)
	if out, err := x.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}

// there returns an error unless an account is in a PostgreSQL, or is not.
func there(pg *dbtest.Server, name string, want bool) error {
	rows, err := pg.Query(pg.User, pg.Password, "SELECT 1 FROM pg_roles WHERE rolname = '"+name+"'")
	if err == nil && (len(rows) == 1) != want {
		err = fmt.Errorf("the account %s is there: %v", name, !want)
	}
	return err
}

func lifetimeWatcher(t *testing.T, pg *dbtest.Server, env []string) {
	x := program(t, env, build(t, "golang", "./watcher"), keptPath)
	out, err := x.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := x.Start(); err != nil {
		t.Fatal(err)
	}
	name, renewals := "", 0
	for lines := bufio.NewScanner(out); lines.Scan(); {
		text := lines.Text()
		if account, ok := strings.CutPrefix(text, "account "); ok {
			name = account
		}
		if text == "renewed" {
			renewals++
			if err := there(pg, name, true); err != nil {
				t.Error(err)
			}
		}
	}
	if err := x.Wait(); err != nil || renewals == 0 {
		t.Errorf("%d renewals: %v", renewals, err)
	}
	testwait.Eventually(t, func() error { return there(pg, name, false) })
}

func consulTemplate(t *testing.T, pg *dbtest.Server, env []string) {
	binary, dir := build(t, "consul-template", "github.com/hashicorp/consul-template"), t.TempDir()
	template, rendered := filepath.Join(dir, "template"), filepath.Join(dir, "rendered")
	text := `{{ with secret "` + keptPath + `" }}{{ .Data.username }} {{ .Data.password }}{{ end }}`
	if err := os.WriteFile(template, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	x := program(t, env, binary, "-vault-renew-token=false", "-template", template+":"+rendered)
	if err := x.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = x.Process.Signal(os.Interrupt)
		_ = x.Wait()
	}()
	var names []string
	for range 3 { // accounts that follow one another
		testwait.Eventually(t, func() error {
			b, err := os.ReadFile(rendered)
			if err != nil {
				return err
			}
			name, password, _ := strings.Cut(string(b), " ")
			if slices.Contains(names, name) {
				return errors.New("the credentials have not changed")
			}
			if _, err := pg.Query(name, password, "SELECT 1"); err != nil {
				return err
			}
			names = append(names, name)
			return nil
		})
	}
	testwait.Eventually(t, func() error { return there(pg, names[0], false) })
}
