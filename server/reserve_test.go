//go:build linux

package server_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// smallDisk puts a file system of its own below a folder and returns what fills it up.
func smallDisk(t *testing.T, dir string) (fill func() (empty func())) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=192m,mode=0700"); errors.Is(err, os.ErrPermission) {
		t.Skip("needs root")
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return func() func() {
		t.Helper()
		f, err := os.Create(filepath.Join(dir, "other"))
		for err == nil {
			_, err = f.Write(make([]byte, 64<<10))
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
		return func() {
			if err := errors.Join(f.Close(), os.Remove(f.Name())); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A full disk ended the node: nothing may be answered without an audit record. Now there is time,
// and a way, to make room.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	fill := smallDisk(t, filepath.Join(dir, "n1"))
	k := clienttest.Connect(t, start(t, dir, 1).Config)
	kv, value := k.KV("secret"), client.Bytes(make([]byte, 1000))
	put := func(path string) error {
		_, err := kv.Put(t.Context(), path, value)
		return err
	}
	awaitAlarm := func(want bool) {
		t.Helper()
		testwait.Eventually(t, func() error {
			r, err := k.Sys().Status(t.Context(), &conclavev1.StatusRequest{})
			if alarms := strings.Join(r.GetAlarms(), "; "); err == nil && strings.Contains(alarms, "is full") != want {
				err = fmt.Errorf("the alarms are %q", alarms)
			}
			return err
		})
	}
	for i := range 100 {
		if err := put(fmt.Sprint("app", i)); err != nil {
			t.Fatal(err)
		}
	}
	token, err := k.Auth().CreateToken(t.Context(), &conclavev1.CreateTokenRequest{})
	if err != nil {
		t.Fatal(err)
	}
	empty := fill()
	testwait.Eventually(t, func() error {
		if err := put("more"); !errors.Is(err, client.ErrExhausted) {
			return fmt.Errorf("a write on a full disk: %w", err)
		}
		return nil
	})
	awaitAlarm(true)
	if _, err := k.Auth().RevokeToken(t.Context(), &conclavev1.RevokeTokenRequest{Token: token.Token}); err != nil {
		t.Errorf("a revocation on a full disk: %v", err)
	}
	for i := range 100 { // the records of these calls fill more than there is
		path := fmt.Sprint("app", i)
		for range 20 {
			if _, err := kv.Get(t.Context(), path); err != nil {
				t.Fatalf("a read on a full disk: %v", err)
			}
		}
		if err := kv.Purge(t.Context(), path); err != nil {
			t.Fatalf("a deletion on a full disk: %v", err)
		}
	}
	empty()
	testwait.Eventually(t, func() error { return put("more") })
	awaitAlarm(false)
}

// The cluster refused all writes when the disk of its leader was full.
func TestLeadersFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	fill := smallDisk(t, filepath.Join(dir, "n1"))
	k := clienttest.Connect(t, start(t, dir, 3).Config)
	leader := func() string {
		r, err := k.Sys().ListMembers(t.Context(), &conclavev1.ListMembersRequest{})
		for _, m := range r.GetMembers() {
			if m.Leader {
				return m.Id
			}
		}
		t.Fatal("no leader", err)
		return ""
	}
	if name := leader(); name != "n1" {
		t.Fatalf("%s leads, and not the node with the small disk", name)
	}
	defer fill()()
	testwait.Eventually(t, func() error {
		if _, err := k.KV("secret").Put(t.Context(), "app", client.Bytes([]byte("x"))); err != nil {
			return err
		}
		if leader() == "n1" {
			return errors.New("the disk is not full yet")
		}
		return nil
	})
}
