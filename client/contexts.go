package client

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Contexts are clusters and identities that were kept under a name, one file each:
//
//	~/.config/conclave/default.json
//	{"addresses": ["n1.example:8210"], "ca": "-----BEGIN CERTIFICATE-----...", "certificate": "...", "key": "..."}
//
// Only their owner may read them. XDG_CONFIG_HOME moves the folder.

const defaultContext = "default"

var contextName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// ContextFile returns where the named context is kept; the empty name means "default". A name
// that is an absolute path is the file itself.
func ContextFile(name string) (string, error) {
	if filepath.IsAbs(name) {
		return name, nil
	}
	if name == "" {
		name = defaultContext
	}
	if !contextName.MatchString(name) {
		return "", invalid("a context name must have at most 64 letters, digits, '.', '_' and '-', or be the absolute path of a file")
	}
	folder := os.Getenv("XDG_CONFIG_HOME")
	if folder == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", invalid("no home directory for context files: %v", err)
		}
		folder = filepath.Join(home, ".config")
	}
	return filepath.Join(folder, "conclave", name+".json"), nil
}

// ReadContext returns the named context. It fails with ErrNotFound when there is none.
func ReadContext(name string) (Config, error) {
	file, err := ContextFile(name)
	if err != nil {
		return Config{}, err
	}
	config, err := readContextFile(file)
	if err != nil {
		return Config{}, err
	}
	config.Context = cmp.Or(name, defaultContext)
	config.savedAs(file)
	return config, nil
}

// contextFile is the format of a saved context.
type contextFile struct {
	*Config
	Previous *[]PEM `json:"previous,omitempty"`
}

func readContextFile(file string) (Config, error) {
	text, err := textfile.Read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return Config{}, &Error{Reason: ErrNotFound, Message: "the context " + file + " does not exist: run `conclave login`"}
	}
	if err != nil {
		return Config{}, invalid("failed to read the context: %v", err)
	}
	var config Config
	if json.Unmarshal(text, &contextFile{&config, &config.previous}) != nil {
		return Config{}, invalid("%s is corrupt: run `conclave login` again", file)
	}
	return config, nil
}

// contextUpdates keeps a new CA and a renewed certificate from overwriting each other. Between
// processes one of them can be lost, and is then obtained again.
var contextUpdates sync.Mutex

// follow keeps the authorities that a cluster has now in the context that named the ones before. It
// need not succeed: nodes go on proving them.
func (c *Config) follow(before, now *ca.Trust) {
	if c.Context == "" {
		return
	}
	contextUpdates.Lock()
	defer contextUpdates.Unlock()
	kept, err := ReadContext(c.Context)
	if err != nil {
		return
	}
	if known, err := ca.ParseCertificates(kept.CA); err != nil || !before.Is(known) {
		return // it is of another cluster by now, or another program was here before
	}
	kept.CA = nil
	for _, authority := range now.Authorities() {
		kept.CA = append(kept.CA, ca.EncodeCertificates(authority.Raw)...)
	}
	_, _ = WriteContext(c.Context, kept)
}

// WriteContext keeps a context under a name, in the place of an older one, and returns its file.
func WriteContext(name string, config Config) (string, error) {
	file, err := ContextFile(name)
	if err != nil {
		return "", err
	}
	content := contextFile{Config: &config}
	if config.Enrollment != "" && len(config.previous) > 0 {
		content.Previous = &config.previous
	}
	text, err := json.MarshalIndent(content, "", "  ")
	if err != nil {
		return "", err
	}
	if err := private.MkdirAll(filepath.Dir(file)); err != nil {
		return "", err
	}
	old, _ := readContextFile(file)
	if err := private.Replace(file, append(text, '\n')); err != nil {
		return file, err
	}
	if clusterOfCA(old.CA) != clusterOfCA(config.CA) { // no denial would reach the former cluster's caches
		if err := os.RemoveAll(file + cacheSuffix); err != nil {
			return file, err
		}
	}
	if from := config.learning(); from != nil && from.file != file { // its addresses may be down already
		config.savedAs(file)
		config.saved.saveNodes(from.nodes())
	}
	return file, nil
}

func clusterOfCA(text PEM) string {
	authorities, err := ca.ParseCertificates(text)
	if err != nil {
		return ""
	}
	return ca.ClusterOf(authorities[0])
}

// RemoveContext forgets a context; one that does not exist is no error.
func RemoveContext(name string) error {
	file, err := ContextFile(name)
	if err != nil {
		return err
	}
	if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = os.Remove(file + nodesSuffix) // these have no credentials
	_ = os.Remove(file + pairSuffix)
	_ = os.Remove(file + renewedSuffix)
	return os.RemoveAll(file + cacheSuffix)
}

const cacheSuffix = ".cache"

// CacheDirectory returns the directory for the caches of a context, which RemoveContext deletes.
func CacheDirectory(name string) (string, error) {
	file, err := ContextFile(name)
	if err != nil {
		return "", err
	}
	return filepath.Abs(file + cacheSuffix)
}

// ListContexts returns the names of all contexts in order.
func ListContexts() ([]string, error) {
	file, err := ContextFile("")
	if err != nil {
		return nil, err
	}
	files, err := filepath.Glob(filepath.Join(filepath.Dir(file), "*.json"))
	names := make([]string, 0, len(files))
	for _, f := range files {
		names = append(names, strings.TrimSuffix(filepath.Base(f), ".json"))
	}
	return names, err
}
