package image

import (
	"encoding/pem"
	"os"
	"path/filepath"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// User is the user and group of the image. It is numeric, so that a kubelet can verify that it is
// not root.
const (
	User = "65532:65532"
	uid  = 65532
)

// Conclave returns the product's image, for a static binary and the repository in source.
func Conclave(source, binary, architecture, version string) (Image, error) {
	files := []File{
		{Path: "etc/passwd", Mode: 0o644, Data: []byte("conclave:x:" + User + "::/tmp:/sbin/nologin\n")},
		{Path: "etc/ssl/certs/ca-certificates.crt", Mode: 0o644, Data: roots()},
		{Path: "tmp/", Mode: 0o1777},
		// Volumes are mounted here, because the data directory cannot be the root of a volume.
		// OpenShift runs containers as a random user in the group 0.
		{Path: "var/lib/", Mode: 0o770, UID: uid},
	}
	for _, f := range []struct {
		from, to string
		mode     int64
	}{
		{binary, "usr/bin/conclave", 0o755},
		{filepath.Join(source, "deploy", "container", "conclave.hcl"), "etc/conclave/conclave.hcl", 0o644},
		{filepath.Join(source, "LICENSE"), "usr/share/doc/conclave/LICENSE", 0o644},
	} {
		data, err := os.ReadFile(f.from)
		if err != nil {
			return Image{}, err
		}
		files = append(files, File{Path: f.to, Mode: f.mode, Data: data})
	}
	return Image{Architecture: architecture, Files: files, Config: Config{
		User: User, Env: []string{"PATH=/usr/bin"}, Entrypoint: []string{"/usr/bin/conclave"}, Cmd: []string{"server"},
		ExposedPorts: map[string]struct{}{"8200/tcp": {}, "8210/tcp": {}},
		Labels: map[string]string{
			"org.opencontainers.image.title":    "Conclave",
			"org.opencontainers.image.version":  version,
			"org.opencontainers.image.licenses": "Apache-2.0",
			"org.opencontainers.image.source":   "https://github.com/conclave-secrets/conclave",
		},
	}}, nil
}

// roots returns Mozilla's CA certificates in the version that go.mod pins. The certificates of the
// build machine would differ between machines, and could include private CAs.
func roots() (text []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil { // a PEM file cannot express a partial distrust
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}
