//go:build linux

package harness

import (
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// StartMoto runs an emulator of AWS on loopback until the test ends, and returns its URL.
func StartMoto(t testing.TB) string {
	if _, err := exec.LookPath("moto_server"); err != nil {
		t.Skip("needs moto_server (conda-forge package moto=5.1.22)")
	}
	host := testnet.Reserve() + ".1"
	moto := exec.Command("moto_server", "-H", host, "-p", "5000")
	moto.Env, moto.SysProcAttr = append(os.Environ(), "AWS_EC2_METADATA_DISABLED=true"), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := moto.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = moto.Process.Kill(); _ = moto.Wait() })
	testwait.Within(t, 3*time.Minute, func() error {
		c, err := net.Dial("tcp", host+":5000")
		if err == nil {
			err = c.Close()
		}
		return err
	})
	return "http://" + host + ":5000"
}
