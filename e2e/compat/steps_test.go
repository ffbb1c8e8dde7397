//go:build accept && linux

package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testfile"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Today's CLI and package meet running nodes of the release.
func TestAnOperatorAcceptsTheUpgradeSteps(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Build: harness.Build{Commit: harness.NewestRelease}})
	n, standIns := c.Others(c.Leader())[0], t.TempDir()
	env := append(c.Environment(), "PATH="+standIns+":"+filepath.Dir(harness.Binary(t, harness.Build{}))+":"+os.Getenv("PATH"))
	expect := func(line string, texts ...string) string {
		t.Helper()
		out, err := shell(t, c.Dir, env, line)
		for _, text := range texts {
			if err != nil || !strings.Contains(out, text) {
				t.Fatalf("%s: %v; want %q in:\n%s", line, err, text, out)
			}
		}
		return out
	}
	awaitSuccess := func(line string) {
		t.Helper()
		testwait.Eventually(t, func() error {
			_, err := shell(t, c.Dir, env, line)
			return err
		})
	}

	c.Run("", "namespace", "create", "eu")
	c.Run("", "mount", "enable", "secret", "--type", "kv-v2", "--namespace", "eu")
	expect("conclave env init shop/api --yes --namespace eu && conclave env init shop/common --shared --namespace eu", "shop/common")
	awaitSuccess("conclave operator upgrade-check")

	// No worker runs, so neither account was ever checked.
	c.Run("", "env", "token", "create", "--name", "web", "--service", "shop/api", "--env", "prod", "--namespace", "eu")
	c.Run("", "env", "set", "REGION=eu", "--yes", "--service", "shop/common", "--env", "prod", "--namespace", "eu")
	c.Run("", "env", "include", "shop/common", "--yes", "--service", "shop/api", "--env", "prod", "--namespace", "eu")
	var steps []string
	for service, variable := range map[string]string{"shop/api": "ORDERS_URL", "shop/common": "USERS_URL"} {
		scope := " --service " + service + " --env prod --namespace eu"
		c.Run("postgresql://"+variable+":first-password@127.0.0.1:1/shop", strings.Fields("env set --yes "+variable+scope)...)
		c.Run("", strings.Fields("env schedule --every 30d --on shop/api --yes "+variable+scope)...)
		steps = append(steps, "conclave env schedule "+variable+" --yes"+scope)
	}
	if out := expect("! conclave operator upgrade-check", steps...); strings.Contains(out, "not checked") {
		t.Errorf("the search was incomplete:\n%s", out)
	}
	expect("conclave operator upgrade-check --accept-upgrade-steps", append(steps, "Ready. Upgrade")...)

	// The script finds a running service with the node's data directory, and changes no account.
	for name, body := range map[string]string{
		"systemctl": `echo "systemctl $*"`, "sed": "echo " + n.Dir, "getent": "", "install": "", "stat": "echo conclave",
	} {
		if err := testfile.Write(filepath.Join(standIns, name), []byte("#!/bin/sh\n"+body+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	script := strings.NewReplacer("/run/systemd/system", standIns, "/var/lib/conclave-adopt", standIns).
		Replace(readFile(t, filepath.Join(harness.Root(), "deploy/package/postinst")))
	if err := testfile.Write(filepath.Join(standIns, "postinst"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	accept := "conclave operator restart-grant --data-dir " + n.Dir + " --wait 2m --accept-upgrade-steps && systemctl restart conclave"
	if out := expect("postinst configure", accept); strings.Contains(out, "try-restart") {
		t.Fatalf("the package has restarted a node of the release:\n%s", out)
	}
	expect(accept, "may restart now", "systemctl restart conclave")
	n.Use(harness.Build{})
	n.Stop()
	n.Start()
	n.AwaitReady()
	expect("postinst configure", "systemctl try-restart conclave.service")
}

// The new shares of a rekey without verification may be lost, and a restart would need them.
func TestUnverifiedRekeyFailsTheUpgradeCheck(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1, Build: harness.Build{Commit: harness.NewestRelease}})
	env := append(c.Environment(), "PATH="+filepath.Dir(harness.Binary(t, harness.Build{}))+":"+os.Getenv("PATH"), "SHARES="+strings.Join(c.Shares, " "))
	run := func(line string) string {
		t.Helper()
		out, err := shell(t, c.Dir, env, line)
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
		return out
	}
	run(`conclave namespace create eu && conclave namespace shares eu --shares 1 --threshold 1 --out old-eu && mkdir old- && printf '%s\n' $SHARES > old-/share-1`)
	for _, namespace := range []string{"", "eu"} {
		in := "export CONCLAVE_NAMESPACE=" + namespace + "; "
		run(in + "conclave write sys/rekey/init secret_shares=1 secret_threshold=1")
		run(in + "conclave operator share submit rekey --out new-$CONCLAVE_NAMESPACE < old-$CONCLAVE_NAMESPACE/share-1")
		if out := run("! conclave operator upgrade-check --accept-upgrade-steps"); !strings.Contains(out, "key shares") {
			t.Errorf("in the namespace %q, the check does not name the key shares:\n%s", namespace, out)
		}
		run(in + "conclave operator rekey verify < new-$CONCLAVE_NAMESPACE/share-1")
		testwait.Eventually(t, func() error {
			_, err := shell(t, c.Dir, env, "conclave operator upgrade-check --accept-upgrade-steps")
			return err
		})
	}
}
