package seals

import (
	"context"
	"maps"
	"os"
	"slices"

	"github.com/conclave-secrets/conclave/seal"
)

// Names returns the names of the valid seals in the configuration.
func (c Config) Names() []string {
	all, _ := c.Load()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return all[name].Wrapper == nil })
}

// Unconfigured returns the seals that the node has a file for, but no block in its configuration.
func (c Config) Unconfigured() (names []string) {
	all, _ := c.Load()
	entries, _ := os.ReadDir(c.Dir) // then there are none
	for _, e := range entries {
		name := splitName(e.Name()).seal
		if _, configured := all[name]; name != "" && !configured && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// OpenAny decrypts the oldest of a seal's files, which is the current one during a rekey, and
// returns its generation. It is for a process without the cluster's state.
func (c Config) OpenAny(ctx context.Context, b seal.Binding) (generation uint32, err error) {
	configured, err := c.Find(b.Seal)
	if err != nil {
		return 0, err
	}
	var oldest fileName
	entries, _ := os.ReadDir(c.Dir) // then there are none
	for _, e := range entries {
		if n := splitName(e.Name()); n.seal == b.Seal && (oldest.seal == "" || n.generation < oldest.generation) {
			oldest = n
		}
	}
	if oldest.seal == "" {
		return 0, ErrNoFile
	}
	file, err := c.read(oldest, b)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestPatience)
	defer cancel()
	root, err := file.Open(ctx, configured)
	root.Wipe()
	return file.Generation, c.naming(oldest, err)
}
