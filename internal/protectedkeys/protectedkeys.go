// Package protectedkeys keeps the CLI and the console from destroying protected transit keys
// together with their mount or namespace. The API's deletions have Vault's meaning, and check
// nothing.
package protectedkeys

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Cluster sends a request, and decodes the JSON of its response into out.
type Cluster func(verb, path string, in map[string]any, out any) error

// mounts are indexed by their paths with a final slash.
type mounts map[string]struct{ Type string }

// CheckMount returns an error if a mount has a protected key, or cannot be checked. Namespace is
// the way to the mount's namespace with a final slash, or "".
func (c Cluster) CheckMount(namespace, mount string) error {
	var visible struct{ Secret mounts }
	err := c("read", namespace+"sys/internal/ui/mounts", nil, &visible)
	if _, listed := visible.Secret[mount+"/"]; err == nil && !listed { // this list needs a permission, and is complete
		err = c("read", namespace+"sys/mounts", nil, &visible.Secret)
	}
	var keys protected
	if err == nil && visible.Secret[mount+"/"].Type == "transit" {
		err = c.addKeys(&keys, namespace+mount)
	}
	return keys.verdict("the mount", namespace+"sys/mounts/"+mount, err)
}

// CheckNamespace is CheckMount for all mounts in a namespace and its descendants. Force skips those
// that are locked or sealed. If the namespace itself cannot be read, the error is that of the read.
func (c Cluster) CheckNamespace(parent, name string, force bool) error {
	var n namespace
	at := parent + "sys/namespaces/" + name
	if err := c("read", at, nil, &n); err != nil {
		return err
	}
	var keys protected
	err := c.addNamespace(&keys, parent+name+"/", n, force)
	return keys.verdict("the namespace", at, err)
}

type namespace struct {
	Locked, Sealed bool
	Ending         struct{ State string }
}

func (c Cluster) addNamespace(keys *protected, at string, n namespace, force bool) error {
	switch closed := n.Locked || n.Sealed || n.Ending.State == "sealing"; {
	case n.Ending.State == "deleting", closed && force:
		return nil
	case closed:
		return fmt.Errorf("%s is locked or sealed; unlock or unseal it, or force the deletion", at)
	}
	var all mounts
	if err := c("read", at+"sys/mounts", nil, &all); err != nil {
		return err
	}
	for _, mount := range slices.Sorted(maps.Keys(all)) {
		if all[mount].Type != "transit" {
			continue
		}
		if err := c.addKeys(keys, path.Join(at, mount)); err != nil {
			return err
		}
	}
	return c.each(at+"sys/namespaces", func(name string) error {
		var child namespace
		if err := c("read", path.Join(at, "sys/namespaces", name), nil, &child); err != nil {
			return err
		}
		return c.addNamespace(keys, path.Join(at, name)+"/", child, force)
	})
}

// protected has the API paths of keys.
type protected struct {
	undeletable, waiting []string
	// until is when the last waiting period ends.
	until time.Time
}

func (c Cluster) addKeys(keys *protected, mount string) error {
	err := c.each(mount+"/keys", func(name string) error {
		var key struct {
			DeletionAllowed bool `json:"deletion_allowed"`
		}
		err := c("read", mount+"/keys/"+name, nil, &key)
		if err == nil && !key.DeletionAllowed {
			keys.undeletable = append(keys.undeletable, mount+"/keys/"+name)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.each(mount+"/deleted", func(id string) error {
		var key struct {
			Name        string
			Destruction time.Time `json:"destruction_time"`
		}
		if err := c("read", mount+"/deleted/"+id, nil, &key); err != nil {
			return err
		}
		keys.waiting = append(keys.waiting, mount+"/keys/"+key.Name)
		if key.Destruction.After(keys.until) {
			keys.until = key.Destruction
		}
		return nil
	})
}

// each visits the names on all pages of a list.
func (c Cluster) each(directory string, visit func(name string) error) error {
	for after := ""; ; {
		var page struct {
			Keys []string
			Next string `json:"next_after"`
		}
		if err := c("list", directory, map[string]any{"after": after}, &page); err != nil {
			return err
		}
		for _, name := range page.Keys {
			if err := visit(name); err != nil {
				return err
			}
		}
		if after = page.Next; after == "" {
			return nil
		}
	}
}

// verdict does not wrap a failure, so that no caller takes it for a missing mount or namespace.
func (p *protected) verdict(what, apiPath string, failure error) error {
	switch {
	case p.undeletable != nil:
		return fault.New(fault.Precondition, "%s has transit keys whose deletion is not allowed: %s; delete each first, with '%s' and '%s'", what, some(p.undeletable),
			advice.Command("write %s deletion_allowed=true", p.undeletable[0]+"/config"), advice.Command("delete %s", p.undeletable[0]))
	case p.waiting != nil:
		return fault.New(fault.Precondition, "%s has deleted transit keys in their waiting period: %s; try again when they are destroyed, after %s", what, some(p.waiting), span.Date(p.until))
	case failure != nil:
		return fault.New(fault.Precondition, "cannot check %s for protected transit keys: %v; to delete it unchecked, run '%s'", what, failure, advice.Command("delete %s", apiPath))
	}
	return nil
}

func some(keys []string) string {
	const shown = 10
	if len(keys) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(keys[:shown], ", "), len(keys)-shown)
	}
	return strings.Join(keys, ", ")
}
