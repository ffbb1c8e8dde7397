//go:build accept && linux

package foundation

import (
	"errors"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

func TestShares(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Options{})
	c.Init()
	foreign := harness.New(t, harness.Options{Nodes: 1})
	foreign.Init()
	sys := c.Client(c.Nodes[0]).Sys()
	give := func(share string, reset bool) (*conclavev1.UnsealResponse, error) {
		return sys.Unseal(long(t), &conclavev1.UnsealRequest{Share: []byte(share), Reset_: reset})
	}
	accepted := func(share string, progress uint32) {
		t.Helper()
		r, err := give(share, false)
		if err != nil || r.GetProgress() != progress || !r.GetSealed() {
			t.Fatalf("a right share: %v, %v, want progress %d", r, err, progress)
		}
	}
	messages, wrongOnes := map[string]string{}, 0
	refused := func(what, share string, progress uint32) {
		t.Helper()
		wrongOnes++
		_, err := give(share, false)
		if !errors.Is(err, client.ErrInvalid) && !errors.Is(err, client.ErrAlreadyExists) {
			t.Errorf("%s: %v, want it refused", what, err)
			return
		}
		if text := err.Error(); len(share) > 8 && strings.Contains(text, share) {
			t.Errorf("%s: the message repeats the share", what)
		} else if messages[text] != "" && messages[text] != what {
			t.Errorf("%s and %s are told by the same message: %s", what, messages[text], text)
		} else {
			messages[text] = what
		}
		s, err := sys.Status(long(t), &conclavev1.StatusRequest{})
		if err != nil || !s.GetSealed() || s.GetProgress() != progress {
			t.Errorf("after %s: %v, %v, want progress %d", what, s, err, progress)
		}
	}
	damage := func(share string, at int) string {
		b := []byte(share)
		if b[at]++; b[at] > 'z' || b[at] == ':' || b[at] == '[' {
			b[at]--
			b[at]--
		}
		return string(b)
	}
	wrong := func(progress uint32, given string) {
		t.Helper()
		refused("a foreign share", foreign.Shares[3], progress)
		refused("a damaged share", damage(c.Shares[4], len(c.Shares[4])/2), progress)
		refused("a damaged share", damage(c.Shares[4], len(c.Shares[4])-1), progress)
		if given != "" {
			refused("the same share again", given, progress)
		}
	}
	wrong(0, "")
	accepted(c.Shares[0], 1)
	wrong(1, c.Shares[0])
	accepted(c.Shares[1], 2)
	wrong(2, c.Shares[1])

	pairs := 0
	for i, a := range c.Shares {
		for _, b := range c.Shares[i+1:] {
			if _, err := give("", true); err != nil {
				t.Fatal(err)
			}
			accepted(a, 1)
			accepted(b, 2)
			pairs++
		}
	}
	if r, err := give(c.Shares[0], false); err != nil || r.GetSealed() {
		t.Errorf("the third share: %v, %v, want the cluster open", r, err)
	}
	c.Nodes[0].AwaitReady()
	harness.Report(t, "named at once, progress kept, 2 shares never open", "%d wrong shares named by %d messages; %d pairs left it sealed",
		wrongOnes, len(messages), pairs)
}
