package copies

import (
	"cmp"
	"iter"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
)

// NoMount replaces the path of a mount that was disabled. Its copies outlive it.
const NoMount = "(disabled mount)"

// Of returns the copies of a secret. The key is inventory.Item.Key.
func Of(v *state.View, key string) (all []*conclavev1.SecretCopy, err error) {
	records, err := RecordsOf(v.Begin(false), key)
	if len(records) == 0 {
		return nil, err
	}
	pathOf, err := paths(v)
	for _, r := range records {
		if r.Exists {
			all = append(all, r.describe(v, pathOf(key)))
		}
	}
	return all, err
}

// All yields the copies of a namespace, sorted by ID.
func All(v *state.View) iter.Seq2[*conclavev1.SecretCopy, error] {
	return Select(v, new(conclavev1.SecretCopiesRequest))
}

// Select is All with the filters of a request, other than its limit.
func Select(v *state.View, q *conclavev1.SecretCopiesRequest) iter.Seq2[*conclavev1.SecretCopy, error] {
	return func(yield func(*conclavev1.SecretCopy, error) bool) {
		pathOf, err := paths(v)
		if err != nil {
			yield(nil, err)
			return
		}
		directory := strings.Trim(q.Path, "/*")
		for record, x := range v.Scan(Prefix, Prefix+q.After) {
			path := pathOf(x.Description)
			if q.Sync != "" && x.Owner != q.Sync || directory != "" && !strings.HasPrefix(path+"/", directory+"/") {
				continue
			}
			r, err := Load(v.Begin(false), strings.TrimPrefix(record, Prefix))
			if (r.Exists || q.Sync != "" || err != nil) && !yield(r.describe(v, path), err) {
				return
			}
		}
	}
}

// paths returns a function that converts the key of a secret to its path.
func paths(v *state.View) (func(key string) string, error) {
	table, err := state.Read(v.Begin(false), mount.TablePath, new(peerv1.MountTable))
	mounts := map[string]string{}
	for _, e := range table.Entries {
		mounts[e.Id] = e.Mount.Path
	}
	return func(key string) string {
		id, name, _ := strings.Cut(key, "/")
		return cmp.Or(mounts[id], NoMount) + "/" + name
	}, err
}

func (r Record) describe(v *state.View, path string) *conclavev1.SecretCopy {
	c := &conclavev1.SecretCopy{Id: r.ID, Path: path, Store: r.Store, Location: r.Location, Name: r.Name, Field: r.Field, Sync: r.Sync, Version: r.Version}
	c.Original, c.Replicas = r.original(), r.Replicas
	if c.State, c.Detail = r.Status(v); r.Written != 0 {
		c.Written = &timestamppb.Timestamp{Seconds: r.Written}
	}
	return c
}
