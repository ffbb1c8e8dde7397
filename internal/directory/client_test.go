package directory_test

import (
	"io"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
)

func TestFailover(t *testing.T) {
	t.Parallel()
	d := ldaptest.OpenLDAP(t)
	// A BindResponse to message 1, with the result "busy".
	busy := []byte{0x30, 12, 2, 1, 1, 0x61, 7, 10, 1, 51, 4, 0, 4, 0}
	for name, c := range map[string]struct {
		binddn   string
		response []byte
	}{"hung": {d.BindDN, nil}, "hung without binddn": {}, "busy": {d.BindDN, busy}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := ldaptest.Silent(t)
			var connections atomic.Int32
			go func() {
				for conn, err := first.Accept(); err == nil; conn, err = first.Accept() {
					connections.Add(1)
					_, _ = conn.Read(make([]byte, 1))
					_, _ = conn.Write(c.response)
					_, _ = io.Copy(io.Discard, conn)
					_ = conn.Close()
				}
			}()
			settings := &conclavev1.LDAPConfig{
				Url: "ldap://" + first.Addr().String() + "," + d.PlainURL, Binddn: c.binddn, ConnectionTimeout: 2, RequestTimeout: 30,
				TlsMinVersion: directory.DefaultMinTLS, TlsMaxVersion: directory.DefaultMaxTLS,
			}
			for range 2 {
				err := directory.Client{Settings: settings, Loopback: true, Passwords: []string{d.BindPassword}}.Use(t.Context(), func(conn *directory.Conn) error {
					_, err := conn.Read(ldaptest.Base)
					return err
				})
				if err != nil || connections.Load() != 1 {
					t.Fatalf("after %d connections to the first server: %v", connections.Load(), err)
				}
			}
		})
	}
}
