package vault

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"testing"

	"github.com/hashicorp/vault/api"
)

// TestSteady works without a pause until the file $STOP is there, and tells of each round that is
// done. Nothing may fail, whatever happens to the nodes: all that is tried again is what the client
// itself tries again, and a response that was cut off.
func TestSteady(t *testing.T) {
	stop := os.Getenv("STOP")
	if stop == "" {
		t.Skip("it needs STOP, which TestClients sets while it kills a node")
	}
	flow(t, func(t *testing.T) {
		c, ctx := operator(), t.Context()
		lasting := must(api.NewClient(api.DefaultConfig())) // stays at a node until that is gone
		mount := keep(t, c, "2")
		reader := holder(must(c.Auth().Token().Create(&api.TokenCreateRequest{TTL: "10m"})).Auth.ClientToken)
		for n := 1; ; n++ {
			if _, err := os.Stat(stop); err == nil {
				return
			}
			must(whole(func() (*api.KVSecret, error) { return lasting.KVv2(mount).Put(ctx, "count", fields{"n": n}) }))
			last := must(whole(func() (*api.KVSecret, error) { return c.KVv2(mount).Get(ctx, "count") }))
			equal(t, "what was written last", last.Data["n"], any(json.Number(fmt.Sprint(n))))
			must(whole(func() (*api.Secret, error) { return reader.Auth().Token().RenewSelf(600) }))
			fmt.Printf("round %d\n", n)
		}
	})
}

// whole repeats a request once if its node was killed between the header and the body of the
// response, which HTTP/2 sends separately. The client repeats only a request without a response.
func whole[T any](request func() (T, error)) (T, error) {
	result, err := request()
	var withoutResponse *url.Error
	if errors.Is(err, io.ErrUnexpectedEOF) && !errors.As(err, &withoutResponse) {
		return request()
	}
	return result, err
}
