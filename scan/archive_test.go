package scan

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/klauspost/compress/zstd"
)

// tarOf and zipOf take pairs of a name and a content.
func tarOf(members ...string) string {
	var b strings.Builder
	w := tar.NewWriter(&b)
	for m := range slices.Chunk(members, 2) {
		must(0, w.WriteHeader(&tar.Header{Name: m[0], Size: int64(len(m[1]))}))
		must(io.WriteString(w, m[1]))
	}
	must(0, w.Close())
	return b.String()
}

func zipOf(members ...string) string {
	var b strings.Builder
	w := zip.NewWriter(&b)
	for m := range slices.Chunk(members, 2) {
		must(io.WriteString(must(w.Create(m[0])), m[1]))
	}
	must(0, w.Close())
	return b.String()
}

func gzipOf(content string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	must(io.WriteString(w, content))
	must(0, w.Close())
	return b.String()
}

func TestArchives(t *testing.T) {
	t.Parallel()
	setting := "db.password=" + random(1, 9)
	jar := zipOf("BOOT-INF/application.properties", "\n"+setting)
	files := map[string]string{
		"a.tar.gz":      gzipOf(tarOf("./lib/app.jar", jar, "../../.env", setting)),
		"b.zip":         zipOf("inner.zip.gz", gzipOf(jar)),
		"c.conf.1.zst":  string(must(zstd.NewWriter(nil)).EncodeAll([]byte(setting), nil)),
		"program":       "\x7fELF" + githubToken(1),
		"sqlite.db":     "SQLite format 3\x00" + githubToken(1),
		"named.zip.txt": githubToken(1),
	}
	r := scanFiles(t, defaults(), files)
	expect(t, r, "a.tar.gz!.env:1 env-file", "a.tar.gz!lib/app.jar!BOOT-INF/application.properties:2 config-file",
		"b.zip!inner.zip.gz!BOOT-INF/application.properties:2 config-file", "c.conf.1.zst:1 config-file", "named.zip.txt:1 github-pat", "sqlite.db:1 github-pat")
	if r.Skipped["binary"] != 1 {
		t.Fatal(r.Skipped)
	}
	if r := scanFiles(t, must(New(Options{ArchiveDepth: -1})), files); r.Skipped["archive"] != 3 || !r.Complete() {
		t.Fatal(r.Skipped, r.Gaps)
	}
}

func TestUnreadableArchivesAreGaps(t *testing.T) {
	t.Parallel()
	deep := githubToken(1)
	for range DefaultArchiveDepth + 1 {
		deep = gzipOf(deep)
	}
	whole := gzipOf(tarOf("first", githubToken(1), "second", random(1, 2000)))
	encrypted := []byte(zipOf("locked", "text"))
	encrypted[strings.Index(string(encrypted), "PK\x01\x02")+8] |= 1
	r := scanFiles(t, defaults(), map[string]string{
		"cut.tgz": whole[:len(whole)-500], "cut.zip": zipOf("a", "b")[:40], "deep.gz": deep, "encrypted.zip": string(encrypted),
		"other.xz": "\xfd7zXZ\x00", "huge.tar": hugeZipHeader(),
	})
	var gaps []string
	for _, g := range r.Gaps {
		archive, _, _ := strings.Cut(g.Path, "!")
		gaps = append(gaps, archive)
	}
	if want := []string{"cut.tgz", "cut.zip", "deep.gz", "encrypted.zip", "huge.tar", "other.xz"}; !slices.Equal(slices.Compact(gaps), want) || len(r.Findings) != 1 {
		t.Fatalf("gaps %v, findings %v", r.Gaps, r.Findings)
	}
}

// hugeZipHeader returns the start of a tar file that announces a zip file of 1 GiB.
func hugeZipHeader() string {
	var b strings.Builder
	must(0, tar.NewWriter(&b).WriteHeader(&tar.Header{Name: "a.zip", Size: 1 << 30}))
	return b.String() + "PK\x03\x04"
}

// leakyImage deletes a secret in its second layer.
func leakyImage() v1.Image {
	layer := func(members ...string) v1.Layer {
		return static.NewLayer([]byte(gzipOf(tarOf(members...))), types.DockerLayer)
	}
	image := must(mutate.Append(empty.Image,
		mutate.Addendum{Layer: layer("app/node_modules/.env", "PASSWORD="+random(1, 9)), History: v1.History{CreatedBy: "RUN |1 DB_PASSWORD=" + random(2, 9) + " /bin/sh -c make"}},
		mutate.Addendum{Layer: layer("app/node_modules/.wh..env", "")}))
	return must(mutate.Config(image, v1.Config{Env: []string{"PATH=/bin", "SMTP_PASSWORD=" + random(3, 9)}, Labels: map[string]string{"build": githubToken(1)}}))
}

func TestImages(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", writeFiles(t, t.TempDir(), map[string]string{"config.json": "{}"}))
	image, dir := leakyImage(), t.TempDir()
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer server.Close()
	tag := must(name.NewTag(server.Listener.Addr().String() + "/app:1"))
	index := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: image})
	must(0, remote.Write(tag, image))
	must(0, remote.WriteIndex(tag.Tag("index"), index))
	must(0, tarball.WriteToFile(filepath.Join(dir, "saved.tar"), tag, image))
	must(layout.Write(filepath.Join(dir, "layout"), index))
	var packed strings.Builder
	w := tar.NewWriter(&packed)
	must(0, w.AddFS(os.DirFS(filepath.Join(dir, "layout"))))
	must(0, w.Close())
	writeFiles(t, dir, map[string]string{"layout.tgz": gzipOf(packed.String())})

	digest := must(must(image.Layers())[0].Digest()).Hex
	for _, ref := range []string{tag.String(), tag.Tag("index").String(), dir + "/saved.tar", dir + "/layout", dir + "/layout.tgz"} {
		r := must(defaults().Image(t.Context(), ref))
		expect(t, r, "(image environment):2 env-file", "(image history):1 script", "(image labels):2 github-pat", "/app/node_modules/.env:1 env-file")
		if !strings.Contains(r.Findings[3].Layer, digest) {
			t.Errorf("%s: layer %s", ref, r.Findings[3].Layer)
		}
	}

	missing := fmt.Sprintf("%x/layer.tar", sha256.Sum256(nil))
	manifest := must(json.Marshal([]map[string]any{{"Config": "config.json", "Layers": []string{missing}}}))
	writeFiles(t, dir, map[string]string{"partial.tar": tarOf("config.json", "{}", "manifest.json", string(manifest)), "plain.tar": tarOf("a", "b")})
	expect(t, must(defaults().Image(t.Context(), dir+"/partial.tar")), "gap "+missing)
	for _, ref := range []string{dir + "/plain.tar", dir + "/missing.tar", tag.Tag("missing").String()} {
		expect(t, must(defaults().Image(t.Context(), ref)), "gap "+ref)
	}
}
