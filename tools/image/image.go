// Package image writes container images without a container engine. The bytes of an archive depend
// only on its input and on the Go version, whose gzip compresses the layers.
package image

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// File is an entry of an image. A Path that ends in a slash is a directory.
type File struct {
	Path string
	Mode int64
	UID  int
	Data []byte
	// Link is the target of a symbolic link.
	Link string
}

// Config is the "config" object of an OCI image configuration.
type Config struct {
	User         string              `json:",omitempty"`
	Env          []string            `json:",omitempty"`
	Entrypoint   []string            `json:",omitempty"`
	Cmd          []string            `json:",omitempty"`
	ExposedPorts map[string]struct{} `json:",omitempty"`
	Labels       map[string]string   `json:",omitempty"`
}

// Image is a Linux image with one layer.
type Image struct {
	Architecture string
	Files        []File
	Config       Config
}

// Archive is a tar file with an OCI image layout, which has one name for several architectures.
type Archive struct {
	// Name is a reference with a tag, such as "localhost/conclave:1.2.3".
	Name   string
	Images []Image
	// Created is the time of the images and their files.
	Created time.Time
	// Compression is a level of compress/gzip.
	Compression int
}

const mediaType = "application/vnd.oci.image."

type platform struct {
	Architecture string `json:"architecture"`
	OS           string `json:"os"`
}

type descriptor struct {
	MediaType   string            `json:"mediaType"`
	Digest      string            `json:"digest"`
	Size        int               `json:"size"`
	Platform    *platform         `json:"platform,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

func (d descriptor) path() string { return "blobs/" + strings.Replace(d.Digest, ":", "/", 1) }

// layout has the files of an archive by path.
type layout map[string][]byte

func (l layout) add(kind string, data []byte) descriptor {
	d := descriptor{MediaType: mediaType + kind, Digest: digest(data), Size: len(data)}
	l[d.path()] = data
	return d
}

func digest(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

// encode cannot fail for the types of this file.
func encode(v any) []byte {
	data, _ := json.Marshal(v)
	return data
}

func index(manifests ...descriptor) []byte {
	return encode(map[string]any{"schemaVersion": 2, "mediaType": mediaType + "index.v1+json", "manifests": manifests})
}

// Write writes the archive and returns the digest by which a registry identifies the image.
func (a Archive) Write(w io.Writer) (string, error) {
	if a.Created.IsZero() {
		a.Created = time.Unix(0, 0)
	}
	l := layout{"oci-layout": encode(map[string]string{"imageLayoutVersion": "1.0.0"})}
	var manifests []descriptor
	var docker []map[string]any
	for _, i := range a.Images {
		config, layer, err := a.addBlobs(l, i)
		if err != nil {
			return "", err
		}
		const kind = "manifest.v1+json"
		m := l.add(kind, encode(map[string]any{"schemaVersion": 2, "mediaType": mediaType + kind, "config": config, "layers": []descriptor{layer}}))
		m.Platform = &platform{i.Architecture, "linux"}
		manifests = append(manifests, m)
		docker = append(docker, map[string]any{"Config": config.path(), "RepoTags": []string{a.Name + "-" + i.Architecture}, "Layers": []string{layer.path()}})
	}
	top := l.add("index.v1+json", index(manifests...))
	top.Annotations = map[string]string{"io.containerd.image.name": a.Name, "org.opencontainers.image.ref.name": a.Name}
	l["index.json"] = index(top)
	l["manifest.json"] = encode(docker) // Docker's classic image store has no names for several architectures
	var files []File
	for _, path := range slices.Sorted(maps.Keys(l)) {
		files = append(files, File{Path: path, Mode: 0o644, Data: l[path]})
	}
	return top.Digest, writeTar(w, files, a.Created)
}

func (a Archive) addBlobs(l layout, i Image) (config, layer descriptor, err error) {
	var compressed bytes.Buffer
	z, err := gzip.NewWriterLevel(&compressed, a.Compression)
	if err != nil {
		return config, layer, err
	}
	plain := sha256.New()
	if err := errors.Join(writeTar(io.MultiWriter(z, plain), i.Files, a.Created), z.Close()); err != nil {
		return config, layer, err
	}
	return l.add("config.v1+json", encode(map[string]any{
		"architecture": i.Architecture, "os": "linux", "created": a.Created.UTC(), "config": i.Config,
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", plain.Sum(nil))}},
	})), l.add("layer.v1.tar+gzip", compressed.Bytes()), nil
}

// writeTar writes files in the order of their paths, with the parent directories that are missing.
func writeTar(w io.Writer, files []File, modified time.Time) error {
	all := map[string]File{}
	for _, f := range files {
		all[f.Path] = f
		for i, c := range f.Path {
			if dir := f.Path[:i+1]; c == '/' && all[dir].Path == "" {
				all[dir] = File{Path: dir, Mode: 0o755}
			}
		}
	}
	archive := tar.NewWriter(w)
	for _, path := range slices.Sorted(maps.Keys(all)) {
		f := all[path]
		h := &tar.Header{Name: path, Mode: f.Mode, Uid: f.UID, Size: int64(len(f.Data)), Linkname: f.Link, ModTime: modified}
		if f.Link != "" {
			h.Typeflag = tar.TypeSymlink
		}
		if err := archive.WriteHeader(h); err != nil {
			return err
		}
		if _, err := archive.Write(f.Data); err != nil {
			return err
		}
	}
	return archive.Close()
}
