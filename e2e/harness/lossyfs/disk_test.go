//go:build linux

package lossyfs

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func mount(t *testing.T) (*Disk, string) {
	t.Helper()
	if err := Available(); err != nil {
		t.Skipf("needs root and FUSE (Debian package fuse3): %v", err)
	}
	dir := t.TempDir()
	d, err := Mount(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
	return d, dir
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func syncDir(t *testing.T, dir string) {
	t.Helper()
	f, err := os.Open(dir)
	must(t, err)
	must(t, f.Sync())
	must(t, f.Close())
}

// A program that inherits a file of the disk keeps it busy for as long as it runs.
func TestProgramsThatStartDuringAMountInheritNoFile(t *testing.T) {
	d, dir := mount(t)
	var mounting atomic.Bool
	var starter sync.WaitGroup
	defer starter.Wait()
	mounting.Store(true)
	defer mounting.Store(false)
	starter.Go(func() {
		for mounting.Load() {
			files, err := exec.Command("ls", "-l", "/proc/self/fd").Output()
			if err != nil || bytes.Contains(files, []byte(dir)) {
				t.Errorf("a program has these files: %v\n%s", err, files)
				return
			}
		}
	})
	for range 200 {
		must(t, d.LosePower(nil))
	}
}

// TestMain is also the program that uses the database: it must not be the process that serves the
// disk.
func TestMain(m *testing.M) {
	if len(os.Args) == 5 && os.Args[1] == "put" {
		if err := useDB(os.Args[2], os.Args[3], os.Args[4]); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	os.Exit(testsize.HeavyPackage(m))
}

// useDB writes records until there are total of them and checks all.
func useDB(path, total, sync string) error {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Minute, NoSync: sync != "sync"})
	if err != nil {
		return err
	}
	have, err := check(db)
	if err != nil {
		return err
	}
	fmt.Println(have)
	want, err := strconv.Atoi(total)
	if err != nil {
		return err
	}
	for i := have; i < want; i++ {
		err := db.Update(func(tx *bbolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("b"))
			if err != nil {
				return err
			}
			return b.Put(fmt.Appendf(nil, "%06d", i), bytes.Repeat([]byte{byte(i)}, 700))
		})
		if err != nil {
			return err
		}
	}
	if _, err := check(db); err != nil {
		return err
	}
	return db.Close()
}

func check(db *bbolt.DB) (n int, err error) {
	return n, db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte("b"))
		if b == nil {
			return nil
		}
		return b.ForEach(func(_, v []byte) error {
			if len(v) != 700 || v[0] != v[699] || v[0] != byte(n) {
				return fmt.Errorf("record %d is damaged", n)
			}
			n++
			return nil
		})
	})
}

// fill runs useDB in a process of its own and returns how many records it found.
func fill(t *testing.T, dir string, total int, sync string) (found int, err error) {
	t.Helper()
	out, err := exec.Command(os.Args[0], "put", filepath.Join(dir, "db"), strconv.Itoa(total), sync).Output()
	if _, scan := fmt.Sscan(string(out), &found); scan != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return found, err
}

func TestCommittedDataSurvives(t *testing.T) {
	d, dir := mount(t)
	for round := range 5 {
		found, err := fill(t, dir, (round+1)*50, "sync")
		must(t, err)
		if found != round*50 {
			t.Fatalf("round %d: %d records, want %d", round, found, round*50)
		}
		syncDir(t, dir)
		must(t, d.LosePower(nil))
	}
}

func TestUnsyncedDataIsLost(t *testing.T) {
	d, dir := mount(t)
	_, err := fill(t, dir, 20, "sync")
	must(t, err)
	syncDir(t, dir)
	_, err = fill(t, dir, 40, "no sync")
	must(t, err)
	must(t, d.LosePower(nil))
	found, err := fill(t, dir, 0, "sync")
	must(t, err)
	if found != 20 {
		t.Errorf("%d records after the loss, want the 20 synced ones", found)
	}
}

// A database that syncs in the right order stands any mixture of old and new pages.
func TestTornWrites(t *testing.T) {
	d, dir := mount(t)
	random := rand.New(rand.NewPCG(1, 2))
	coin := func() bool { return random.IntN(2) == 0 }
	_, err := fill(t, dir, 1, "sync")
	must(t, err)
	syncDir(t, dir)
	for total := 20; total <= 200; total += 20 {
		_, err := fill(t, dir, total, "sync")
		must(t, err)
		d.FailSync(syscall.EIO)
		if _, err := fill(t, dir, total+1, "sync"); err == nil {
			t.Fatal("a commit succeeded while syncs failed")
		}
		d.FailSync(0)
		must(t, d.LosePower(coin))
		found, err := fill(t, dir, 0, "sync")
		must(t, err)
		if found != total {
			t.Fatalf("%d records, want %d", found, total)
		}
	}
}

func TestDirectoryEntries(t *testing.T) {
	d, dir := mount(t)
	write := func(name string) {
		f, err := os.Create(filepath.Join(dir, name))
		must(t, err)
		_, err = f.WriteString(name)
		must(t, err)
		must(t, f.Sync())
		must(t, f.Close())
	}
	must(t, os.Mkdir(filepath.Join(dir, "sub"), 0o700))
	write("kept")
	write("old")
	syncDir(t, dir)
	write("forgotten")
	write("sub/forgotten")
	must(t, os.Rename(filepath.Join(dir, "old"), filepath.Join(dir, "new")))
	must(t, d.LosePower(nil))
	for name, want := range map[string]bool{"kept": true, "old": true, "sub": true, "new": false, "forgotten": false, "sub/forgotten": false} {
		if _, err := os.Stat(filepath.Join(dir, name)); (err == nil) != want {
			t.Errorf("%s: %v, want it there: %v", name, err, want)
		}
	}
}

func TestFullDisk(t *testing.T) {
	d, dir := mount(t)
	d.Limit(1 << 20)
	path := filepath.Join(dir, "big")
	if err := os.WriteFile(path, make([]byte, 2<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("write to a full disk: %v, want ENOSPC", err)
	}
	must(t, os.Remove(path))
	must(t, os.WriteFile(path, make([]byte, 1<<19), 0o600))
}

func TestHangingDisk(t *testing.T) {
	d, dir := mount(t)
	d.Hang()
	done := make(chan error)
	go func() { done <- os.WriteFile(filepath.Join(dir, "f"), []byte("x"), 0o600) }()
	select {
	case err := <-done:
		t.Fatalf("the write ended while the disk hung: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	d.Resume()
	must(t, <-done)
}

func TestSocketInDirectory(t *testing.T) {
	_, dir := mount(t)
	path := filepath.Join(dir, "s.sock")
	l, err := net.Listen("unix", path)
	must(t, err)
	defer l.Close()
	c, err := net.Dial("unix", path)
	must(t, err)
	must(t, c.Close())
}
