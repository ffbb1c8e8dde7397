//go:build linux

package harness

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// DevVault is a Vault in memory, to compare answers with.
type DevVault struct {
	Address, Token string
	// Env is the environment for commands of Vault that call it.
	Env []string
}

// Caller returns a caller with the root token.
func (v *DevVault) Caller() Caller {
	return Caller{URL: v.Address, Token: v.Token, HTTP: &http.Client{Timeout: time.Minute}}
}

// clusterAddress is what Vault's log has of its addresses. That of its API is the one before.
var clusterAddress = regexp.MustCompile(`cluster address: "127\.0\.0\.1:(\d+)"`)

// StartDevVault runs Vault's development server on loopback until the test ends.
func StartDevVault(t testing.TB) *DevVault {
	program, dir := VaultProgram(t), t.TempDir()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	env := append(os.Environ(), "HOME="+dir)
	x := exec.Command(program, "server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token", "-dev-listen-address=127.0.0.1:0")
	x.Dir, x.Env, x.Stdout, x.Stderr = dir, env, log, log
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := x.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = x.Process.Kill()
		_ = x.Wait()
		_ = log.Close()
	})
	v := &Vault{Token: "root", client: &http.Client{Timeout: time.Minute}}
	testwait.Within(t, time.Minute, func() error {
		text, err := os.ReadFile(log.Name())
		if err != nil {
			return err
		}
		found := clusterAddress.FindSubmatch(text)
		if found == nil {
			return fmt.Errorf("the server does not listen yet:\n%s", text)
		}
		port, _ := strconv.Atoi(string(found[1])) // digits
		v.Address = fmt.Sprintf("http://127.0.0.1:%d", port-1)
		return v.Call("GET", "secret/config", nil, nil) // the last that it makes at its start
	})
	return &DevVault{v.Address, v.Token, append(env, "VAULT_ADDR="+v.Address, "VAULT_TOKEN="+v.Token)}
}
