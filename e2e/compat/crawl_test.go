//go:build accept && linux

package compat

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// answer is what a node said to a request that changes nothing.
type answer struct {
	request
	Status int `json:"status"`
	Answer any `json:"answer"`
}

// unread are paths whose answers tell of the machine, the build or the moment, and not of what is
// stored, and those whose read creates an approval request or a snapshot.
var unread = regexp.MustCompile(`^(sys/(host-info|metrics|internal/specs/openapi|quotas/top|snapshot/save|(audit-search|readers|rotation/impact)/.*|policies/password/.*/generate)|auth/token/lookup-self|totp/code/.*|secret/(data|subkeys)/(guarded|protected)|sys/storage/raft/snapshot)$`)

// newRSAKey is not read, because its first read generates a key, which has no time limit.
const newRSAKey = "moved-transit/wrapping_key"

// readAll reads all that there is to read, in each namespace: what the node's own description of
// its API names, with all names that lists have. Then it asks for each token what it may do.
func (s *site) readAll() (all []answer) {
	s.Helper()
	namespaces := []string{""}
	for i := 0; i < len(namespaces); i++ {
		w := &walk{site: s, in: namespaces[i], asked: map[string]bool{}}
		w.readAll()
		all = append(all, w.found...)
		_, a := s.do(request{In: namespaces[i], Method: "LIST", Path: "sys/namespaces"})
		keys, _ := dig(a, "data.keys").([]any)
		for _, key := range keys {
			namespaces = append(namespaces, strings.Trim(namespaces[i]+"/"+fmt.Sprint(key), "/"))
		}
	}
	w := &walk{site: s, asked: map[string]bool{}}
	for _, who := range slices.Sorted(maps.Keys(s.kept)) {
		if !strings.HasPrefix(s.kept[who], "cv") || who == "limited" || who == "wrapped" || who == "revoked" {
			continue
		}
		in := ""
		if who == "team" {
			in = "team"
		}
		for _, r := range []request{
			{Method: http.MethodGet, Path: "auth/token/lookup-self"},
			{Method: http.MethodGet, Path: "sys/policies/paths-self"},
			{Method: http.MethodPost, Path: "sys/capabilities-self", Body: encode(s, map[string]any{"paths": asked})},
			{Method: "LIST", Path: "cubbyhole"},
			{Method: http.MethodGet, Path: "cubbyhole/note"},
		} {
			r.As, r.In = who, in
			w.ask(r)
		}
	}
	return append(all, w.found...)
}

// asked are paths that tokens are asked about.
var asked = []string{
	"secret/data/app/db", "secret/data/app/keys", "secret/data/app/test", "secret/metadata/app/db", "secret/data/people/alice/note",
	"secret/data/people/bob/note", "secret/data/team/shared", "web/api/data/key", "old/app", "auth/token/create", "auth/token/renew-self",
	"sys/policies/acl/app", "sys/mounts", "cubbyhole/note", "identity/entity",
}

// walk reads a namespace.
type walk struct {
	*site
	in    string
	asked map[string]bool
	found []answer
}

func (w *walk) ask(r request) (status int) {
	if w.asked[r.String()] {
		return 0
	}
	w.asked[r.String()] = true
	a := w.answer(r)
	w.found = append(w.found, a)
	return a.Status
}

// countsDown matches the paths whose responses have a remaining TTL.
var countsDown = regexp.MustCompile(`^(auth/token/lookup|sys/leases/lookup|database/static-creds/|ldap/static-cred/)`)

// answer is do without what every answer has around it. What errors say may change.
func (s *site) answer(r request) answer {
	s.Helper()
	status, a := s.do(r)
	return trimmed(r, status, a)
}

func trimmed(r request, status int, a any) answer {
	if around, ok := a.(map[string]any); ok {
		delete(around, "request_id")
		delete(around, "errors")
		maps.DeleteFunc(around, func(_ string, v any) bool { return v == nil || v == "" || v == false || v == 0.0 })
	}
	if data, ok := dig(a, "data").(map[string]any); ok && countsDown.MatchString(r.Path) {
		delete(data, "ttl") // what is left; the answer has the end, too
	}
	return answer{r, status, a}
}

func (w *walk) readAll() {
	_, described := w.do(request{In: w.in, Method: http.MethodGet, Path: "sys/internal/specs/openapi"})
	paths, ok := dig(described, "paths").(map[string]any)
	if !ok { // the namespace is locked or sealed
		return
	}
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		if dig(paths[path], "get") != nil {
			w.expand(strings.TrimPrefix(path, "/"))
		}
	}
	for _, accessor := range w.names("auth/token/accessors/", false) {
		w.ask(request{In: w.in, Method: http.MethodPost, Path: "auth/token/lookup-accessor", Body: fmt.Sprintf(`{"accessor": %q}`, accessor)})
	}
	for _, role := range w.names("auth/approle/role/", false) {
		for _, accessor := range w.names("auth/approle/role/"+role+"/secret-id/", false) {
			body := fmt.Sprintf(`{"secret_id_accessor": %q}`, accessor)
			w.ask(request{In: w.in, Method: http.MethodPost, Path: "auth/approle/role/" + role + "/secret-id-accessor/lookup", Body: body})
		}
	}
}

var (
	placeholder = regexp.MustCompile(`^(.*?)\{\w+\}(.*)$`)
	versions    = regexp.MustCompile(`^(.*/)(data|subkeys|detailed-metadata|search)/$`)
)

// expand reads a path for all names that fit the places in braces.
func (w *walk) expand(path string) {
	m := placeholder.FindStringSubmatch(path)
	if m == nil {
		w.read(path)
		return
	}
	before, after := m[1], m[2]
	for _, name := range w.names(versions.ReplaceAllString(before, "${1}metadata/"), after == "/") {
		w.expand(before + name + after)
	}
}

func (w *walk) read(path string) {
	path = strings.ReplaceAll(path, "//", "/")
	if unread.MatchString(path) || path == newRSAKey {
		return
	}
	if folder, ok := strings.CutSuffix(path, "/"); ok {
		w.ask(request{In: w.in, Method: "LIST", Path: folder})
		return
	}
	w.ask(request{In: w.in, Method: http.MethodGet, Path: path})
	if before, name, ok := strings.Cut(path, "/data/"); ok {
		_, a := w.do(request{In: w.in, Method: http.MethodGet, Path: before + "/metadata/" + name})
		kept, _ := dig(a, "data.versions").(map[string]any)
		for _, version := range slices.Sorted(maps.Keys(kept)) {
			w.ask(request{In: w.in, Method: http.MethodGet, Path: path + "?version=" + version})
		}
	}
}

// names returns the names below a path, those in folders too, or the folders.
func (w *walk) names(prefix string, folders bool) (all []string) {
	_, a := w.do(request{In: w.in, Method: "LIST", Path: strings.TrimSuffix(prefix, "/")})
	keys, ok := dig(a, "data.keys").([]any)
	if !ok { // some paths answer to a read with all that is below them
		_, a := w.do(request{In: w.in, Method: http.MethodGet, Path: strings.TrimSuffix(prefix, "/")})
		data, _ := dig(a, "data").(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(data)) {
			if _, ok := data[name].(map[string]any); ok {
				all = append(all, strings.TrimSuffix(name, "/"))
			}
		}
		return all
	}
	for _, k := range keys {
		name := fmt.Sprint(k)
		folder, is := strings.CutSuffix(name, "/")
		escaped := url.PathEscape(folder)
		if !is {
			if !folders {
				all = append(all, escaped)
			}
			continue
		}
		if folders {
			all = append(all, escaped+"/")
		}
		for _, below := range w.names(prefix+escaped+"/", folders) {
			all = append(all, escaped+"/"+below)
		}
	}
	if folders {
		all = append([]string{""}, all...)
	}
	return all
}
