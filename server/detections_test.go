//go:build linux

package server_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// The leader serves the suspicious requests and stops at once, and the webhook accepts nothing
// until then. Another node serves more of them under the next leader.
func TestDetectionsReachWebhooksAcrossAFailover(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), 3)
	operator := clienttest.Connect(t, c.Config)
	write := func(path string, input any) (out map[string]any) {
		t.Helper()
		text, err := operator.Call(t.Context(), "write", path, input)
		if err != nil {
			t.Fatal(path, err)
		}
		_ = json.Unmarshal(text, &out)
		return out
	}
	var mu sync.Mutex
	var key []byte
	accepting, arrived := false, map[string]bool{}
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if !accepting {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		body, _ := io.ReadAll(r.Body)
		mac := hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("webhook-id"), r.Header.Get("webhook-timestamp"), body)
		var e struct {
			Type string
			Data map[string]string
		}
		if json.Unmarshal(body, &e) == nil && r.Header.Get("webhook-signature") == "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
			arrived[e.Type+" on "+e.Data["node"]] = true
		}
	}))
	t.Cleanup(receiver.Close)
	created := write("sys/webhooks/soc", map[string]any{"url": receiver.URL, "events": []string{"detection.*"}, "allow_loopback": true})
	write("secret/data/vault", map[string]any{"data": map[string]string{"a": "b"}})
	write("secret/data/decoy/aws-root", map[string]any{"data": map[string]string{"a": "b"}})
	write("secret/metadata/vault", map[string]any{"sensitivity": "high"})
	write("sys/policies/acl/app", map[string]any{"policy": `path "secret/*" { capabilities = ["read"] }`})
	misbehave := func(node int) {
		t.Helper()
		as := func(policy string) *client.Client {
			made, err := operator.Auth().CreateToken(t.Context(), &conclavev1.CreateTokenRequest{Policies: []string{policy}})
			if err != nil {
				t.Fatal(err)
			}
			return clienttest.Connect(t, client.Config{Addresses: c.Config.Addresses[node : node+1], CA: c.Config.CA, Token: made.Token})
		}
		app, root := as("app"), as("root")
		for range 20 {
			_, _ = app.Call(t.Context(), "read", "sys/mounts", nil)
		}
		for path, who := range map[string]*client.Client{"vault": app, "decoy/aws-root": root} {
			if _, err := who.KV("").Get(t.Context(), path); err != nil {
				t.Fatal(err)
			}
		}
	}
	status, err := operator.Sys().Status(t.Context(), new(conclavev1.StatusRequest))
	if err != nil || status.LeaderId == "" {
		t.Fatal(status, err)
	}
	leader := int(status.LeaderId[1] - '1')
	survivor := (leader + 1) % 3
	misbehave(leader)
	c.StopNode(leader)
	mu.Lock()
	accepting = true
	key, _ = base64.StdEncoding.DecodeString(strings.TrimPrefix(created["signing_key"].(string), "whsec_"))
	mu.Unlock()
	misbehave(survivor)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.RunNode(ctx, leader) })
	defer running.Wait()
	defer stop()
	testwait.Eventually(t, func() error {
		mu.Lock()
		defer mu.Unlock()
		if len(arrived) != 6 {
			return fmt.Errorf("of three events on two nodes, these have arrived: %v", slices.Sorted(maps.Keys(arrived)))
		}
		return nil
	})
	testwait.Eventually(t, func() error {
		return matchSigmaRules(filepath.Join(c.Dir, fmt.Sprint("n", survivor+1), "audit"), "*",
			"decoy-paths.yml secret/data/decoy/aws-root", "denials.yml sys/detections/denials",
			"first-read.yml sys/detections/first_read", "root-token.yml sys/detections/root_token")
	})
}

// matchSigmaRules fails unless some rules match the wanted paths in a log, and no others. It knows
// the part of Sigma that the rules use: one selection, with the modifier startswith.
func matchSigmaRules(dir, rules string, want ...string) error {
	log, err := os.ReadFile(filepath.Join(dir, "0000000000000000.jsonl"))
	if err != nil {
		return err
	}
	got := map[string]bool{}
	files, _ := filepath.Glob("../deploy/sigma/" + rules + ".yml")
	for _, file := range files {
		var rule struct {
			Detection struct{ Selection map[string]any }
		}
		if text, _ := os.ReadFile(file); yaml.Unmarshal(text, &rule) != nil || len(rule.Detection.Selection) == 0 {
			return fmt.Errorf("%s has no selection", file)
		}
		for line := range strings.Lines(string(log)) {
			var record map[string]any
			if json.Unmarshal([]byte(line), &record) == nil && selects(rule.Detection.Selection, record) {
				got[fmt.Sprint(filepath.Base(file), " ", record["path"])] = true
			}
		}
	}
	if matches := slices.Sorted(maps.Keys(got)); !slices.Equal(matches, want) {
		return fmt.Errorf("the rules match %q", matches)
	}
	return nil
}

func selects(selection, record map[string]any) bool {
	for name, wanted := range selection {
		field, modifier, _ := strings.Cut(name, "|")
		values, isList := wanted.([]any)
		if !isList {
			values = []any{wanted}
		}
		value, _ := record[field].(string)
		if !slices.ContainsFunc(values, func(v any) bool {
			return v == value || modifier == "startswith" && strings.HasPrefix(value, v.(string))
		}) {
			return false
		}
	}
	return true
}
