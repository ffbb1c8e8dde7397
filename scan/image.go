package scan

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/scan/internal/rules"
)

const (
	pathImageEnvironment = "(image environment)"
	pathImageHistory     = "(image history)"
	pathImageLabels      = "(image labels)"

	maxImageJSON = 16 << 20
)

// Image scans every layer of a container image, including files that a later layer deletes, and the
// image's environment, labels and build history.
//
// ref is a file written by docker save, an OCI layout as a directory or a tar file, or else a
// reference to a registry. A registry is accessed with Docker's credentials.
func (s *Scanner) Image(ctx context.Context, ref string) (*Result, error) {
	j := s.start(ctx, Scope{Kind: KindImage, Paths: []string{ref}})
	saved := savedImage{job: j, has: map[string]bool{}}
	info, err := os.Stat(ref)
	switch {
	case err != nil && looksLikeFile(ref):
	case err != nil:
		err = j.pull(ref)
	case info.IsDir():
		err = saved.readDirectory(ref)
	default:
		err = saved.readArchive(ref)
	}
	if err != nil {
		j.fail(ref, err)
	}
	return j.finish()
}

// looksLikeFile keeps a mistyped file name from being sent to a registry.
func looksLikeFile(ref string) bool {
	return filepath.IsAbs(ref) || strings.HasPrefix(ref, ".") || strings.Contains(path.Base(ref), ".tar") || strings.HasSuffix(ref, ".tgz")
}

func imageSource(path, layer string) *source {
	return &source{Place: rules.Place{Path: path, System: true}, layer: layer, fingerprints: true}
}

// savedImage scans every blob of a saved image, and then checks that the manifests name no other.
type savedImage struct {
	*job
	has            map[string]bool
	needs, indexed []string
}

// imageJSON has the fields of manifests, indexes and configurations, in the formats of OCI and
// Docker.
type imageJSON struct {
	Manifests, Layers []struct{ Digest string }
	Config            struct {
		Digest               string
		Env, Cmd, Entrypoint []string
		Healthcheck          struct{ Test []string }
		Labels               map[string]string
	}
	History []struct {
		CreatedBy string `json:"created_by"`
	}
}

func (s *savedImage) readDirectory(dir string) error {
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		file, err := openFile(filepath.Join(dir, name), false)
		if err != nil {
			return err
		}
		defer file.Close()
		return s.readBlob(name, file)
	})
	return errors.Join(err, s.check())
}

func (s *savedImage) readArchive(name string) error {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	buffered := bufio.NewReader(file)
	var in io.Reader = buffered
	if head, _ := buffered.Peek(3); kindOf(head) == kindGzip {
		if in, err = gzip.NewReader(in); err != nil {
			return err
		}
	}
	for archive := tar.NewReader(in); ; {
		header, err := archive.Next()
		switch {
		case err == io.EOF || err != nil && len(s.has) == 0:
			return s.check()
		case err != nil:
			return err
		case header.Typeflag == tar.TypeSymlink: // a layer that the image has twice
			s.has[path.Clean(header.Name)] = true
		case header.Typeflag == tar.TypeReg:
			if err := s.readBlob(path.Clean(header.Name), archive); err != nil {
				return err
			}
		}
	}
}

func (s *savedImage) readBlob(name string, r io.Reader) error {
	s.has[name] = true
	defer s.progress.Done.Add(1)
	in := bufio.NewReader(r)
	head, _ := in.Peek(512) // the next read repeats an error
	if kindOf(head) != kindText || !hasPrefix(bytes.TrimSpace(head), "{", "[") {
		s.scan(imageSource(digestOf(name), digestOf(name)), in, -1)
		return s.ctx.Err()
	}
	text, err := io.ReadAll(io.LimitReader(in, maxImageJSON))
	if err != nil {
		return err
	}
	image, files, err := parseImageJSON(text)
	if err != nil { // such as an attestation
		s.scan(imageSource(digestOf(name), ""), io.MultiReader(bytes.NewReader(text), in), -1)
		s.has[name] = name != "manifest.json" && name != "index.json"
		return nil
	}
	s.needs = append(s.needs, files...)
	for _, m := range image.Manifests {
		s.indexed = append(s.indexed, blobOf(m.Digest))
	}
	s.scanImageConfig(image)
	return nil
}

// parseImageJSON also returns the files that a manifest names.
func parseImageJSON(text []byte) (image imageJSON, files []string, err error) {
	var docker []struct {
		Config string
		Layers []string
	}
	if json.Unmarshal(text, &docker) == nil {
		for _, m := range docker {
			files = append(append(files, m.Config), m.Layers...)
		}
		return image, files, nil
	}
	if json.Unmarshal(text, &image) != nil {
		return image, nil, errors.New("the configuration of the image is not valid")
	}
	for _, layer := range image.Layers {
		files = append(files, blobOf(layer.Digest))
	}
	if image.Config.Digest != "" {
		files = append(files, blobOf(image.Config.Digest))
	}
	return image, files, nil
}

func blobOf(digest string) string { return "blobs/" + strings.Replace(digest, ":", "/", 1) }

func digestOf(name string) string {
	if digest, ok := strings.CutPrefix(name, "blobs/"); ok {
		return strings.Replace(digest, "/", ":", 1)
	}
	return name
}

func (s *savedImage) check() error {
	if !s.has["manifest.json"] && !s.has["index.json"] || len(s.needs) == 0 {
		return errors.New("not an image: expected the output of `docker save` or an OCI layout")
	}
	for _, name := range s.needs {
		if !s.has[path.Clean(name)] {
			s.gap(digestOf(name), "the image lacks this layer or configuration")
		}
	}
	for _, name := range s.indexed {
		if !s.has[name] {
			s.skip(digestOf(name), "platform that was not saved")
		}
	}
	return nil
}

// scanImageConfig scans one variable, label or build step per line.
func (j *job) scanImageConfig(image imageJSON) {
	scan := func(path, format string, lines []string) {
		if text := strings.Join(lines, "\n"); strings.TrimSpace(text) != "" {
			src := imageSource(path, "")
			src.format = format
			j.scan(src, strings.NewReader(text), int64(len(text)))
		}
	}
	var steps []string
	for _, step := range image.History {
		steps = append(steps, step.CreatedBy)
	}
	scan(pathImageEnvironment, ".env", image.Config.Env)
	scan(pathImageHistory, "history.sh", append(steps, strings.Join(append(image.Config.Entrypoint, image.Config.Cmd...), " "), strings.Join(image.Config.Healthcheck.Test, " ")))
	if len(image.Config.Labels) > 0 {
		labels, _ := json.MarshalIndent(image.Config.Labels, "", "") // strings always encode
		scan(pathImageLabels, "labels.json", []string{string(labels)})
	}
}
