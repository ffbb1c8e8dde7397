package infisicaltest

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/cloud/infisical"
)

var (
	validFolder = regexp.MustCompile(`^[a-zA-Z0-9_-]+$`)
	reference   = regexp.MustCompile(`\$\{[^}]+\}`)
	exists      = failure{http.StatusBadRequest, "BadRequest", "The name already exists."}
)

// shown applies the options of a read. References reach only into the same folder.
func (f *folder) shown(r request, key string) infisical.Secret {
	secret := f.secrets[key]
	if own, ok := f.personal[key]; ok && r.text("includePersonalOverrides") == "true" {
		secret.Value = own
	}
	if r.text("expandSecretReferences") != "false" {
		secret.Value = reference.ReplaceAllStringFunc(secret.Value, func(name string) string { return f.secrets[name[2:len(name)-1]].Value })
	}
	if secret.Hidden || r.text("viewSecretValue") == "false" {
		secret.Hidden, secret.Value = true, "<hidden-by-infisical>"
	}
	return secret
}

func (f *folder) all(r request) []infisical.Secret {
	all := []infisical.Secret{}
	for _, key := range slices.Sorted(maps.Keys(f.secrets)) {
		all = append(all, f.shown(r, key))
	}
	return all
}

func (f *folder) included(r request) []string {
	if cmp.Or(r.text("includeImports"), r.text("include_imports")) == "false" {
		return nil
	}
	return f.imports
}

func (s *Server) list(r request) any {
	f := s.folders[r.folder("secretPath")]
	if f == nil {
		return missing("path")
	}
	out := infisical.Listing{Secrets: f.all(r), Imports: []infisical.Import{}}
	for _, from := range f.included(r) {
		out.Imports = append(out.Imports, infisical.Import{Environment: Environment, Folder: from, Secrets: s.folders[from].all(r)})
	}
	return out
}

func (s *Server) get(r request) any {
	name, key := r.folder("secretPath"), r.PathValue("key")
	if s.folders[name] == nil {
		return missing("path")
	}
	if old, lags := s.folders[name].stale[key]; lags {
		if delete(s.folders[name].stale, key); old.ID == "" {
			return missing("secret")
		}
		return object{"secret": old}
	}
	for _, from := range slices.Backward(slices.Concat(s.folders[name].included(r), []string{name})) {
		if _, ok := s.folders[from].secrets[key]; ok {
			return object{"secret": s.folders[from].shown(r, key)}
		}
	}
	return missing("secret")
}

func (s *Server) change(r request) any {
	f, key := s.folders[r.folder("secretPath")], strings.TrimSpace(r.PathValue("key"))
	if f == nil {
		return missing("path")
	}
	switch _, found := f.secrets[key]; {
	case key == "" || strings.ContainsAny(key, ":/"):
		return invalid("secretName")
	case found && r.Method == http.MethodPost:
		return exists
	case !found && r.Method != http.MethodPost:
		return missing("secret")
	case s.approval:
		s.requests = append(s.requests, func() { s.apply(r, f, key) })
		return object{"approval": object{"id": rand.Text(), "status": "open"}}
	}
	return s.apply(r, f, key)
}

func (s *Server) apply(r request, f *folder, key string) any {
	if s.Lags() {
		f.stale[key] = f.secrets[key]
	}
	secret := f.next(key)
	if value := r.text("secretValue"); r.body["secretValue"] != nil {
		if secret.Value = strings.TrimSpace(value); strings.HasSuffix(value, "\n") {
			secret.Value += "\n"
		}
	}
	if metadata := r.body["secretMetadata"]; metadata != nil {
		if secret.Metadata = nil; json.Unmarshal(metadata, &secret.Metadata) != nil {
			return invalid("secretMetadata")
		}
	}
	secret.Comment = cmp.Or(r.text("secretComment"), secret.Comment)
	if f.secrets[key] = secret; r.Method == http.MethodDelete {
		delete(f.secrets, key)
	}
	s.writes++
	secret.Metadata, secret.Tags = nil, nil
	return object{"secret": secret}
}

func (s *Server) listFolders(r request) any {
	parent, folders := r.folder("path"), []object{}
	for _, name := range slices.Sorted(maps.Keys(s.folders)) {
		if name != "/" && path.Dir(name) == parent {
			folders = append(folders, object{"id": name, "name": path.Base(name)})
		}
	}
	return object{"folders": folders}
}

func (s *Server) createFolder(r request) any {
	name := path.Join(r.folder("path"), r.text("name"))
	switch {
	case !validFolder.MatchString(r.text("name")):
		return invalid("name")
	case s.folders[name] != nil:
		return exists
	}
	s.ensure(name)
	return object{"folder": object{"id": name, "name": path.Base(name), "path": name}}
}
