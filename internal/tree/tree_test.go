//go:build linux

package tree

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestReadersStayTheSame(t *testing.T) {
	random := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	member := func(uid, gid uint32) bool { return uid>>gid&1 == 1 }
	passes := func(uid uint32, g gate) bool {
		switch {
		case uid == g.UID:
			return g.Mode>>6&g.bit != 0
		case member(uid, g.GID):
			return g.Mode>>3&g.bit != 0
		}
		return g.Mode&g.bit != 0
	}
	expressed := 0
	for range 50000 {
		var all []gate
		for _, bit := range []fs.FileMode{4, 1, 1} {
			all = append(all, gate{Access: Access{random.Uint32N(4), random.Uint32N(2), fs.FileMode(random.Uint32N(0o1000))}, bit: bit})
		}
		a, err := readersOf(all[0], all[1:], member)
		if err != nil {
			continue
		}
		expressed++
		for uid := uint32(1); uid < 8; uid++ {
			if denied := slices.ContainsFunc(all, func(g gate) bool { return !passes(uid, g) }); denied == passes(uid, gate{Access: a, bit: 4}) || a.Mode&0o022 != 0 {
				t.Fatalf("user %d: %#v became %#v", uid, all, a)
			}
		}
	}
	if expressed < 1000 {
		t.Errorf("only %d cases were expressed", expressed)
	}
}

func TestLinkRejectsChangesAfterThePlan(t *testing.T) {
	for name, change := range map[string]string{
		"nothing": "true", "content": "echo more >> d/f", "mode": "chmod 400 d/f", "inode": "cp -p d/f g; mv g d/f", "hard link": "ln d/f g",
		"file link": "mv d/f g; ln -s ../g d/f", "directory link": "mv d e; ln -s e d", "pipe": "rm d/f; mkfifo d/f",
	} {
		root, planned := t.TempDir(), Original{}
		run := func(script string) error { return exec.Command("/bin/sh", "-ec", `cd "$0"; `+script, root).Run() }
		plan := func(d *Dir, name string) error {
			return d.WithFile(name, func(f *File) (err error) {
				planned, err = f.Original([]byte("text"))
				return err
			})
		}
		if err := errors.Join(run("mkdir d; printf text > d/f"), At(root+"/d/f", plan), run(change)); err != nil {
			t.Fatal(err)
		}
		err := At(root+"/d/f", func(d *Dir, name string) error { return d.Link(name, planned, "target") })
		target, _ := os.Readlink(root + "/d/f")
		entries, _ := os.ReadDir(root + "/d")
		if want := name == "nothing"; (err == nil) != want || (target == "target") != want || len(entries) != 1 {
			t.Errorf("%s: %v, target %q, entries %v", name, err, target, entries)
		}
	}
}
