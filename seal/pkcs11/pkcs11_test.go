package pkcs11_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/pkcs11"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

func TestWrongPINIsTriedOnce(t *testing.T) {
	t.Parallel()
	helper := filepath.Join(t.TempDir(), "helper")
	// A shell writes the script: a descriptor of this process could leak into a concurrent fork.
	if err := exec.Command("sh", "-c", `printf '#!/bin/sh\nread pin; echo $pin >>"$0.pins"; exit 67\n' >"$0"; chmod 700 "$0"`, helper).Run(); err != nil {
		t.Fatal(err)
	}
	for _, pin := range []string{"first", "second", "first"} {
		var all sync.WaitGroup
		for _, key := range []string{"a", "b", "c"} {
			s := pkcs11.Seal{Helper: helper, Library: helper, TokenLabel: "t", KeyLabel: key, PINFile: sealtest.File(t, pin)}
			all.Go(func() {
				if _, err := seal.RoundTrip(t.Context(), s, sealtest.Binding); !fault.Is(err, fault.Denied) || strings.Contains(err.Error(), pin) {
					t.Errorf("the error is %v", err)
				}
			})
		}
		all.Wait()
	}
	if tried, err := os.ReadFile(helper + ".pins"); err != nil || string(tried) != "first\nsecond\n" {
		t.Errorf("the token has seen %q, %v", tried, err)
	}
}
