//go:build linux

package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// The pages that create webhooks run against a receiver on the loopback interface.
func TestGuidesWithWebhooks(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request struct{ ID, Step string }
		_ = json.NewDecoder(r.Body).Decode(&request)
		_, _ = io.WriteString(w, `{"id": "`+request.ID+`", "pending": {"api_key": "issued-for-`+request.ID+`"}}`)
	}))
	t.Cleanup(receiver.Close)
	for page, hook := range map[string]struct{ name, url string }{
		"deliver/webhooks.md": {"ops", "https://hooks.example.com/conclave"},
		"secrets/rotation.md": {"keys", "https://rotate.example.com/keys"},
	} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			create := "webhook create " + hook.name + " "
			runGuide(t, page, "", create+hook.url, create+receiver.URL+" --allow-loopback", hook.url, receiver.URL,
				"@slack-url.txt", "@<(echo "+receiver.URL+"/chat) --allow-loopback")
		})
	}
}
