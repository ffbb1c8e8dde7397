//go:build accept && linux

package databases

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// commitFile returns a new repository with one commit.
func commitFile(t *testing.T, name, content string) (dir string) {
	dir = t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{"init -q", "add .", "-c user.name=test -c user.email=test@example.com commit -qm add"} {
		git := exec.CommandContext(t.Context(), "git", strings.Fields(args)...)
		git.Dir, git.Env = dir, []string{"GIT_CONFIG_NOSYSTEM=1", "HOME=" + dir, "PATH=" + os.Getenv("PATH")}
		if out, err := git.CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v: %s", args, err, out)
		}
	}
	return dir
}

func TestCommittedPasswordIsFoundAndRotated(t *testing.T) {
	testsize.Alone(t)
	pg := dbtest.PostgreSQL(t)
	pg.Exec("CREATE ROLE shop LOGIN")
	c := harness.Start(t, harness.Options{Profile: harness.Production})
	k := c.GRPC()
	secrets := testsize.Rounds(100_000, 1000)
	for first := 0; first < secrets; first += 100 {
		batch := new(client.Batch)
		for i := range 100 {
			batch.Put(fmt.Sprint("app/", first+i), client.Object(map[string]string{"user": "app", "password": rand.Text()}),
				client.SetClass(client.Password), client.SetOwner("shop"), client.SetEnvironment("prod"))
		}
		if _, err := k.SDK.KV("secret").BatchWrite(t.Context(), batch); err != nil {
			t.Fatal(err)
		}
	}
	k.Must(t, "write", "sys/mounts/database", map[string]string{"type": "database"})
	k.Must(t, "write", "database/config/orders", map[string]any{
		"plugin_name": "postgresql", "connection_url": "postgresql://{{username}}:{{password}}@" + pg.Address() + "/postgres?sslmode=disable",
		"username": pg.User, "password": pg.Password, "allowed_roles": "*", "owner": "shop", "environment": "prod",
	})
	k.Must(t, "write", "database/static-roles/shop", map[string]any{"db_name": "orders", "username": "shop", "rotation_period": "720h"})
	var account struct{ Password string }
	testwait.Eventually(t, func() error {
		_, err := k.Try(t.Context(), "read", "database/static-creds/shop", nil, &account)
		if err == nil {
			_, err = pg.Query("shop", account.Password, "SELECT 1")
		}
		return err
	})

	repository := commitFile(t, "settings.py", fmt.Sprintf("DATABASE_URL = \"postgres://shop:%s@db.internal/orders\"\n", account.Password))
	c.Run("", "findings", "source", "create", "shop", "--owner", "payments")
	c.Run("", "findings", "source", "create", "hosts", "--owner", "payments")
	printed, err := c.Try("", "scan", "--git", "--report", "shop", repository)
	if printed += fmt.Sprint(err); !strings.Contains(printed, "Reported 1 finding") {
		t.Fatal(printed)
	}
	reported := time.Now()
	await := func(state string) {
		t.Helper()
		testwait.Eventually(t, func() error {
			all, err := k.SDK.Findings().List(t.Context(), &conclavev1.FindingsRequest{Source: "shop", State: state})
			if err == nil && (len(all.Findings) != 1 || all.Findings[0].Matches[0].Path != "database/static-roles/shop") {
				err = fmt.Errorf("the %s findings are %v", state, all)
			}
			return err
		})
	}
	await("live")
	harness.Figure(t, "from the end of scan --report until findings list shows it", "10 s", "a committed password is live after %v among %d secrets", time.Since(reported).Round(time.Millisecond), secrets)

	c.Run("", "rotation", "now", "database/static-roles/shop", "--compromised", "--yes")
	await("outdated")
	if _, err := pg.Query("shop", account.Password, "SELECT 1"); err == nil {
		t.Error("the finding is outdated, and PostgreSQL accepts the password")
	}

	// Neither the value nor an unkeyed hash of it is in a host's report, a node's files or a
	// snapshot.
	for _, format := range []string{"--output=table", "--output=json", "--format=sarif"} {
		out, err := c.Try("", "scan", "--host", "--report", "hosts", format, filepath.Join(repository, "settings.py"))
		if out += fmt.Sprint(err); !strings.Contains(out, "Reported 1 finding") {
			t.Fatal(out)
		}
		printed += out
	}
	c.Run("", "operator", "snapshot", "save", filepath.Join(c.Dir, "findings.snap"))
	plain, digest := sha256.Sum256([]byte(account.Password)), fingerprint.Digest([]byte(account.Password))
	check := func(name string, content []byte) {
		for _, secret := range [][]byte{[]byte(account.Password), plain[:], digest[:]} {
			for _, form := range []string{string(secret), hex.EncodeToString(secret)[:16], base64.RawStdEncoding.EncodeToString(secret)} {
				if bytes.Contains(content, []byte(form)) {
					t.Errorf("%s contains the password or a plain hash of it", name)
				}
			}
		}
	}
	check("the output", []byte(printed+c.Run("", "findings", "list", "-o", "json")))
	audited := false
	_ = filepath.WalkDir(c.Dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			content, _ := os.ReadFile(path) // the nodes are running, and may have removed it
			check(path, content)
			audited = audited || bytes.Contains(content, []byte("sys/findings/report/shop"))
		}
		return nil
	})
	if !audited {
		t.Error("the search has not reached an audit log")
	}
}
