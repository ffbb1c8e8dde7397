package vault

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/vault/api"
)

// writer writes one secret through one node, again and again. It knows which version comes next.
type writer struct {
	*testing.T
	kv   *api.KVv2
	node string
	path string
	// version is the newest one, and sum what it holds.
	version, sum int
	// broken says that a connection broke during the last write. The client repeats that by itself,
	// as it does after a 5xx.
	broken bool
	// acknowledged says that a write has succeeded without that.
	acknowledged bool
}

// TestWriters writes through the nodes $NODES until the file $STOP is there. Each write that is
// acknowledged makes one version. What is not known to have taken effect, because the connection to
// the node broke or the answer says so, is told apart.
func TestWriters(t *testing.T) {
	nodes, stop := strings.Split(os.Getenv("NODES"), ","), os.Getenv("STOP")
	if nodes[0] == "" {
		t.Skip("it needs NODES, which TestRetries sets while it kills leaders")
	}
	var writers sync.WaitGroup
	var all []*writer
	var done atomic.Int64
	for i := range 48 {
		w := &writer{T: t, node: nodes[i%len(nodes)], path: fmt.Sprintf("writer/%d", i)}
		w.kv = w.connect(w.node)
		all = append(all, w)
		writers.Go(func() {
			for ; ; done.Add(1) {
				if _, err := os.Stat(stop); err == nil {
					return
				}
				w.write(t.Context())
				if n := done.Load(); n%100 == 0 {
					fmt.Printf("round %d\n", n)
				}
			}
		})
	}
	writers.Wait()
	for _, node := range nodes {
		if !slices.ContainsFunc(all, func(w *writer) bool { return w.node == node && w.acknowledged }) {
			t.Errorf("%s acknowledged no write", node)
		}
		kv := (&writer{T: t}).connect(node)
		writers.Go(func() {
			for _, w := range all {
				if s, err := kv.Get(t.Context(), w.path); err != nil || s.VersionMetadata.Version != w.version || s.Data["n"] != json.Number(fmt.Sprint(w.sum)) {
					t.Errorf("%s: %s is not what was written last, number %d in version %d: %v %v", node, w.path, w.sum, w.version, s, err)
				}
			}
		})
	}
	writers.Wait()
	fmt.Printf("writes %d\n", done.Load())
}

// connect makes a client with the usual settings, which notes broken connections.
func (w *writer) connect(node string) *api.KVv2 {
	config := api.DefaultConfig()
	config.Address = node
	config.CheckRetry = func(ctx context.Context, r *http.Response, err error) (bool, error) {
		w.broken = w.broken || err != nil
		return api.DefaultRetryPolicy(ctx, r, err)
	}
	c, err := api.NewClient(config)
	if err != nil {
		w.Fatal(err)
	}
	return c.KVv2("secret")
}

func (w *writer) write(ctx context.Context) {
	w.broken = false
	began := time.Now()
	s, err := w.kv.Put(ctx, w.path, fields{"n": w.sum + 1})
	answer := new(api.ResponseError)
	switch {
	case w.broken:
		fmt.Printf("broken %s %d %d %d\n", w.node, began.UnixMilli(), time.Now().UnixMilli(), w.look(ctx))
	case err == nil && s.VersionMetadata.Version == w.version+1:
		w.version, w.sum, w.acknowledged = w.version+1, w.sum+1, true
	case err == nil:
		w.Errorf("%s: after version %d of %s, a write that is made once gives version %d", w.node, w.version, w.path, s.VersionMetadata.Version)
		w.version, w.sum = s.VersionMetadata.Version, w.sum+1
	case errors.As(err, &answer) && answer.StatusCode == http.StatusConflict:
		fmt.Printf("unknown %s %d\n", w.node, w.look(ctx))
	default:
		fmt.Printf("refused %s %v\n", w.node, err) // and the next version tells whether it had no effect
	}
}

// look finds out what a write has done, and returns how many versions it has made.
func (w *writer) look(ctx context.Context) (made int) {
	for {
		s, err := w.kv.Get(ctx, w.path)
		if errors.Is(err, api.ErrSecretNotFound) {
			return 0
		}
		if err != nil { // the client has waited between its attempts
			continue
		}
		made, w.version = s.VersionMetadata.Version-w.version, s.VersionMetadata.Version
		if made > 0 {
			w.sum++
		}
		return made
	}
}
