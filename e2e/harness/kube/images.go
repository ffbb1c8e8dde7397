//go:build linux

package kube

import (
	"compress/gzip"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/tools/image"
)

const (
	// Image is the product's image, with the binary that the other end-to-end tests run.
	Image = "localhost/conclave:test"
	// Busybox has a shell, runs as root by default, and sleeps. Its wget crashes on hostnames.
	Busybox = "localhost/busybox:test"
)

// Import adds an image whose entry point is a static program, in /usr/bin.
func (n *Node) Import(t testing.TB, name, program string) {
	t.Helper()
	path := "usr/bin/" + filepath.Base(program)
	archive := n.save(t, name, image.Image{
		Architecture: runtime.GOARCH, Files: []image.File{{Path: path, Mode: 0o755, Data: read(t, program)}},
		Config: image.Config{User: image.User, Entrypoint: []string{"/" + path}},
	})
	n.Run(t, "ctr", "-n", "k8s.io", "images", "import", archive)
}

func (n *Node) productImage(t testing.TB, binary string) string {
	t.Helper()
	product, err := image.Conclave(harness.Root(), binary, runtime.GOARCH, "test")
	check(t, err)
	return n.save(t, Image, product)
}

func (n *Node) busyboxImage(t testing.TB) string {
	t.Helper()
	busybox := find(t, "busybox", "Debian package busybox-static")
	applets, err := exec.Command(busybox, "--list").Output()
	check(t, err)
	files := []image.File{{Path: "bin/busybox", Mode: 0o755, Data: read(t, busybox)}, {Path: "tmp/", Mode: 0o1777}}
	for applet := range strings.FieldsSeq(string(applets)) {
		if applet != "busybox" {
			files = append(files, image.File{Path: "bin/" + applet, Mode: 0o777, Link: "busybox"})
		}
	}
	return n.save(t, Busybox, image.Image{
		Architecture: runtime.GOARCH, Files: files, Config: image.Config{Env: []string{"PATH=/bin"}, Cmd: []string{"sleep", "1000000"}},
	})
}

func (n *Node) save(t testing.TB, name string, i image.Image) string {
	t.Helper()
	f, err := os.CreateTemp(n.dir, "image-*.tar")
	check(t, err)
	_, err = image.Archive{Name: name, Images: []image.Image{i}, Compression: gzip.NoCompression}.Write(f)
	check(t, errors.Join(err, f.Close()))
	return f.Name()
}

func read(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return data
}
