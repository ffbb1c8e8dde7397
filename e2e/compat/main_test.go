//go:build accept && linux

// Package compat holds what is released against what comes after it: its data, its programs, and
// its nodes in one cluster with later ones.
package compat

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// site is a node as callers of Vault's API see it.
type site struct {
	testing.TB
	url string
	tls tls.Config
	// kept has tokens, ids and keys by name. "root" is the token of who calls unless a request says
	// otherwise; who has a NAME.pem and a NAME.key shows that certificate.
	kept    map[string]string
	clients map[string]*http.Client
	*workplace
}

// visit returns the site of a node whose cluster has an authority and a root token.
func visit(t testing.TB, n *harness.Node, authority []byte, kept map[string]string, from *workplace) *site {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(authority) {
		t.Fatal("the authority's certificate does not parse")
	}
	return &site{
		TB: t, url: n.HTTP(), tls: tls.Config{RootCAs: roots, ServerName: "localhost", Time: from.now},
		kept: kept, clients: map[string]*http.Client{}, workplace: from,
	}
}

func (s *site) client(who string) *http.Client {
	if _, ok := s.kept[who+".pem"]; !ok {
		who = ""
	}
	if s.clients[who] == nil {
		config := s.tls.Clone()
		if who != "" {
			pair, err := tls.X509KeyPair([]byte(s.kept[who+".pem"]), []byte(s.kept[who+".key"]))
			if err != nil {
				s.Fatal(err)
			}
			config.Certificates = []tls.Certificate{pair}
		}
		transport := &http.Transport{TLSClientConfig: config}
		s.Cleanup(transport.CloseIdleConnections)
		s.clients[who] = &http.Client{Transport: transport, Timeout: time.Minute}
	}
	return s.clients[who]
}

// request is a line of the files in testdata.
type request struct {
	As      string `json:"as,omitempty"`
	In      string `json:"in,omitempty"`
	Wrapped string `json:"wrapped,omitempty"`
	Method  string `json:"method"`
	Path    string `json:"path"`
	Body    string `json:"body,omitempty"`
	keep    []string
}

func (r request) String() string {
	var b strings.Builder
	for _, part := range [][2]string{{"as ", r.As}, {"in ", r.In}, {"wrapped ", r.Wrapped}} {
		if part[1] != "" {
			b.WriteString(part[0] + part[1] + " ")
		}
	}
	return strings.TrimSpace(b.String() + r.Method + " " + r.Path + " " + r.Body)
}

// parseRequest parses a line of a script.
func parseRequest(line string) (r request) {
	line, keep, _ := strings.Cut(line, " => ")
	r.keep = strings.Fields(keep)
	for _, option := range []struct {
		word  string
		value *string
	}{{"as ", &r.As}, {"in ", &r.In}, {"wrapped ", &r.Wrapped}} {
		if rest, ok := strings.CutPrefix(line, option.word); ok {
			*option.value, line, _ = strings.Cut(rest, " ")
		}
	}
	r.Method, line, _ = strings.Cut(line, " ")
	r.Path, r.Body, _ = strings.Cut(line, " ")
	return r
}

// expand replaces each {{NAME}} with what was kept.
func (s *site) expand(text string) string {
	for name, value := range s.kept {
		if strings.Contains(text, "{{") {
			quoted, _ := json.Marshal(value)
			text = strings.ReplaceAll(text, "{{"+name+"}}", strings.Trim(string(quoted), `"`))
		}
	}
	return text
}

// do makes a request and returns the status and the answer, which is a text if it is no JSON.
func (s *site) do(r request) (status int, answer any) {
	s.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h, err := http.NewRequestWithContext(ctx, r.Method, s.url+"/v1/"+s.expand(r.Path), strings.NewReader(s.expand(r.Body)))
	if err != nil {
		s.Fatal(err)
	}
	who := r.As
	if who == "" {
		who = "root"
	}
	for name, value := range map[string]string{"X-Vault-Token": s.kept[who], "X-Vault-Namespace": r.In, "X-Vault-Wrap-TTL": r.Wrapped} {
		if value != "" {
			h.Header.Set(name, value)
		}
	}
	a, err := s.client(who).Do(h)
	if err != nil {
		s.Fatalf("%s: %v", r, err)
	}
	defer a.Body.Close()
	text, err := io.ReadAll(a.Body)
	if err != nil {
		s.Fatalf("%s: %v", r, err)
	}
	if json.Unmarshal(text, &answer) != nil && len(text) > 0 {
		answer = string(text)
		if !utf8.Valid(text) { // a fixture is JSON, which cannot hold other bytes
			answer = base64.StdEncoding.EncodeToString(text)
		}
	}
	for _, k := range r.keep {
		name, path, _ := strings.Cut(k, "=")
		s.kept[name] = fmt.Sprint(dig(answer, path))
	}
	return a.StatusCode, answer
}

// dig returns a field of an answer. Places in lists count from 0.
func dig(from any, path string) any {
	for name := range strings.SplitSeq(path, ".") {
		switch in := from.(type) {
		case map[string]any:
			from = in[name]
		case []any:
			var i int
			if _, err := fmt.Sscan(name, &i); err != nil || i >= len(in) {
				return nil
			}
			from = in[i]
		default:
			return nil
		}
	}
	return from
}

func encode(t testing.TB, v any) string {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(b.String())
}
