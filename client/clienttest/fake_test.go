//go:build linux

package clienttest_test

import (
	"context"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/faketest"
)

// transcript is what a program sees of each KV call, and of a watch beside them.
func transcript(t *testing.T, c *client.Client) (lines []string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	kv := c.KV("secret")
	next, stop := iter.Pull2(kv.Watch(ctx, "app", client.WatchOptions{Folder: true, Existing: true, Values: true}))
	defer stop()
	say := func(what ...any) { lines = append(lines, fmt.Sprintln(what...)) }
	failed := func(err error) {
		if e := client.FromError(err); e != nil {
			say(e.Reason)
		} else {
			say(err)
		}
	}
	got := func(s *client.Secret, err error) {
		if failed(err); s != nil {
			say(s, string(s.Bytes()), s.Metadata.Owner)
		}
	}
	event := func() {
		e, err, _ := next()
		say(e.Kind, e.Path, e.Version, e.Deleted)
		got(e.Secret, err)
	}
	changed := func(err error) {
		if failed(err); err == nil {
			event()
		}
	}
	written := func(v client.Version, err error) { say(v.Number); changed(err) }
	listed := func(entries iter.Seq2[client.Entry, error]) {
		for e, err := range entries {
			say(e.Name, e.Version, e.Deleted, err)
		}
	}
	event()
	event()
	got(kv.Get(ctx, "app/db"))
	got(kv.Get(ctx, "app/../db"))
	written(kv.Put(ctx, "app/db", client.Object(fields{"user": "app"}), client.SetOwner("billing")))
	written(kv.Put(ctx, "app/db", client.Object(fields{"user": "late"}), client.CheckAndSet(0)))
	written(kv.Patch(ctx, "app/db", fields{"port": 5432}))
	written(kv.Put(ctx, "app/eu/key", client.Bytes([]byte("x"))))
	written(kv.Put(ctx, "app/large", client.Bytes(make([]byte, 1<<20+1))))
	got(kv.GetVersion(ctx, "app/db", 1))
	changed(kv.SetMetadata(ctx, "app/db", client.SetOwner("payments")))
	listed(kv.Search(ctx, client.Query{Owner: "payments"}))
	changed(kv.Delete(ctx, "app/db"))
	got(kv.Get(ctx, "app/db"))
	listed(kv.List(ctx, "app"))
	changed(kv.UndeleteVersions(ctx, "app/db", []uint32{2}))
	changed(kv.DestroyVersions(ctx, "app/db", []uint32{2}))
	d, err := kv.Describe(ctx, "app/db")
	if err != nil {
		t.Fatal(err)
	}
	say(d.Current, len(d.Versions))
	changed(kv.Purge(ctx, "app/db"))
	for _, version := range []client.CheckAndSet{7, 1} { // the first batch changes nothing
		b := new(client.Batch)
		b.Put("other/a", client.Bytes([]byte("a")))
		b.Put("app/eu/key", client.Bytes([]byte("y")), version)
		_, err := kv.BatchWrite(ctx, b)
		changed(err)
		results, err := kv.BatchGet(ctx, "other/a", "app/eu/key")
		failed(err)
		for _, r := range results {
			got(r.Secret, r.Err)
		}
	}
	listed(kv.ListAll(ctx, ""))
	return lines
}

func TestFakeAnswersAsAClusterDoes(t *testing.T) {
	t.Parallel()
	if diff := cmp.Diff(transcript(t, clienttest.New(t)), transcript(t, faketest.New(t))); diff != "" {
		t.Errorf("-cluster +fake:\n%s", diff)
	}
}

func TestFakeServesProgramsAsAClusterDoes(t *testing.T) {
	t.Parallel()
	const config, shared = "secret/web/shop/prod/config", "secret/web/shared/prod/"
	for name, open := range map[string]func(testing.TB) *client.Client{"cluster": clienttest.New, "fake": faketest.New} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			c := open(t)
			kv, instance := c.KV("secret"), c.NewInstance("", "")
			must := func(_ client.Version, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			write := func(name string) {
				must(kv.Put(ctx, "web/shared/prod/"+name, client.Object(fields{"k": "v"})))
			}
			write("a")
			s := c.Subscribe(instance.Context(ctx))
			defer s.Close()
			wanted := []client.Wanted{{Path: shared + "a"}, {Path: config}, {Path: "secret/metadata/web", APIPath: true}, {Path: "secret//a"}}
			s.Want(wanted...)
			nextBatch(t, s, shared+"a 1", config+" not_found", "secret/metadata/web not pushed", "secret//a invalid")
			write("b")
			write("a")
			nextBatch(t, s, shared+"a 2")
			s.Want(append(wanted, client.Wanted{Path: "secret/data/web/shared/prod/b", APIPath: true})...)
			nextBatch(t, s, "secret/data/web/shared/prod/b 1")
			must(client.Version{}, kv.Delete(ctx, "web/shared/prod/a"))
			nextBatch(t, s, shared+"a not_found")

			if err := instance.Confirm(ctx, map[string]client.Use{"secret/data/web/shared/prod/b": {Version: 1}}); err != nil {
				t.Error(err)
			}
			if err := instance.SignOff(ctx); err != nil {
				t.Error(err)
			}
		})
	}
}
