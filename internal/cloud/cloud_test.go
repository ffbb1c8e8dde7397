package cloud_test

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestSendFollowsNoRedirectAndBoundsTheResponse(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, "/huge", http.StatusTemporaryRedirect)
			return
		}
		_, _ = w.Write(make([]byte, 2<<20))
	}))
	defer server.Close()
	send := func(path string) (int, error) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+path, nil)
		status, _, err := cloud.Send(cloud.Direct(), r)
		return status, err
	}
	if status, err := send("/moved"); status != http.StatusTemporaryRedirect {
		t.Errorf("a redirect: %d, %v", status, err)
	}
	if _, err := send("/huge"); !fault.Is(err, fault.Unavailable) {
		t.Errorf("a huge response: %v", err)
	}
}

func TestExcerpt(t *testing.T) {
	t.Parallel()
	const arn = "arn:aws:kms:eu-west-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab is disabled"
	for message, want := range map[string]string{
		arn:                      arn,
		"1 error:\n\t* denied\n": "1 error: * denied",
		"bad " + rand.Text() + rand.Text() + "== here": "bad ... here",
		"\x1b[2J":                  "(binary data)",
		strings.Repeat("ab ", 500): strings.Repeat("ab ", 500)[:400] + "...",
	} {
		if got := cloud.Excerpt(message); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestCheckURL(t *testing.T) {
	t.Parallel()
	for address, valid := range map[string]bool{
		"https://kms.example:8200/": true, "http://127.0.0.1:8200": true, "http://[::1]:1": true,
		"http://kms.example": false, "kms.example:8200": false, "https://user:x@kms.example": false, "https://kms.example?x": false, "https://": false,
	} {
		if err := cloud.CheckURL(address); (err == nil) != valid {
			t.Errorf("%s: %v", address, err)
		}
	}
}

// A long role name was taken for base64.
func TestExcerptKeepsARNs(t *testing.T) {
	long := strings.Repeat("a", 43)
	arn := "arn:aws:sts::123456789012:assumed-role/" + long
	if got := cloud.Excerpt(arn + " sent " + long); got != arn+" sent ..." {
		t.Error(got)
	}
}
