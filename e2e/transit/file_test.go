//go:build accept && linux

package transit

import (
	"bytes"
	"crypto/sha256"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// allocated excludes the executable's pages: how many of them the kernel maps depends on its page
// cache.
var allocated = regexp.MustCompile(`RssAnon:\s+(\d+) kB`)

// watched calls a function before each read.
type watched struct {
	io.Reader
	look func()
}

func (w watched) Read(b []byte) (int, error) { w.look(); return w.Reader.Read(b) }

func TestLargeFile(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Profile: harness.Production, Nodes: 1})
	mountTransit(t, c.GRPC(), "transit")
	c.Run("", "transit", "create", "k")
	dir, size := t.TempDir(), int64(testsize.Rounds(2048, 96))<<20
	sealed, opened := filepath.Join(dir, "data.age"), filepath.Join(dir, "data")
	// The peak is read while the command waits for its input. What the kernel reports after its end
	// includes the memory of this test.
	peak := 0
	stream := func(from io.Reader, args ...string) {
		x, reads := exec.CommandContext(t.Context(), harness.Binary(t, harness.Build{}), args...), 0
		x.Env, x.Stdin = c.Environment(), watched{from, func() {
			if reads++; reads%256 != 0 {
				return
			}
			status, _ := os.ReadFile("/proc/" + strconv.Itoa(x.Process.Pid) + "/status")
			if found := allocated.FindSubmatch(status); found != nil {
				n, _ := strconv.Atoi(string(found[1]))
				peak = max(peak, n)
			}
		}}
		if out, err := x.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	before, after := sha256.New(), sha256.New()
	stream(io.TeeReader(io.LimitReader(rand.NewChaCha8([32]byte{}), size), before), "transit", "encrypt", "k", "-", "--out", sealed)
	f := open(sealed)
	stream(f, "transit", "decrypt", "k", "-", "--out", opened)
	if _, err := io.Copy(after, open(opened)); err != nil || !bytes.Equal(before.Sum(nil), after.Sum(nil)) || peak == 0 || peak<<10 > 64_000_000 {
		t.Errorf("the file differs, or the peak memory of %d kB is too high: %v", peak, err)
	}
	if err := os.Remove(opened); err != nil {
		t.Fatal(err)
	}
	for _, damage := range []func() error{
		func() error { info, _ := f.Stat(); return f.Truncate(info.Size() - (64<<10 + 16)) }, // one whole chunk
		func() error { _, err := f.WriteAt([]byte("altered"), 1<<20); return err },
	} {
		if err := damage(); err != nil {
			t.Fatal(err)
		}
		out, err := c.Try("", "transit", "decrypt", "k", sealed)
		if files, _ := os.ReadDir(dir); err == nil || len(files) != 1 {
			t.Errorf("a damaged file leaves %v: %v\n%s", files, err, out)
		}
	}
	harness.Report(t, "64 MB", "%d MiB in %d MB of memory", size>>20, peak<<10/1_000_000)
}
