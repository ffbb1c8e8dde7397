//go:build accept && linux

package seals

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

func TestDiagnose(t *testing.T) {
	t.Parallel()
	kms := sealtest.NewKMS(t)
	c := start(t, 2, map[string]string{"kms": kms.Block("kms"), "file": keyFile(t, "file")})
	n := c.Nodes[0]
	command := "operator diagnose --config " + n.ConfigFile()
	c.says(command, "configuration ok", "tls ok", "clock ok", "peers ok n2 responds", "seals ok kms decrypts this node's copy", "seals ok file decrypts", "<nil>")

	kms.Set(sealtest.Denying)
	c.says("operator seals check", "permission denied")
	testwait.Eventually(t, func() error {
		logs, _ := filepath.Glob(filepath.Join(n.Dir, "audit", "*.jsonl"))
		for _, log := range logs {
			if text, _ := os.ReadFile(log); strings.Contains(string(text), "sys/seals/failing") {
				return nil
			}
		}
		return errors.New("the audit log lacks the failing seal")
	})

	c.killAll()
	n.Configure(`election_timeout = "1ms"` + "\n" + `seal "awskms" {}`)
	c.write(files(n, "file.*")[0], []byte("{"))
	taken, err := net.Listen("tcp", n.API())
	if err := errors.Join(err, os.Chmod(n.Dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	c.says(command, "exit status 2", "configuration failed election_timeout", "region is required", "chmod 700", "tls ok", "address already in use",
		"clock skipped", "peers failed n2: cannot reach", "permission denied", "is damaged")

	if out, err := c.Try("", "operator", "diagnose", "--config", n.ConfigFile()+".missing"); err == nil || !strings.Contains(out, "no such file") {
		t.Errorf("without a configuration: %s, %v", out, err)
	}
}
